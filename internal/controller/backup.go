package controller

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/prune"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// A backup is a tar archive: about.json, the state, the seal key, optionally blobs, and at the end SHA256SUMS over all of them, for
// sha256sum -c. Without that last file a backup is incomplete.
const (
	backupFormat = 1
	backupAbout  = "about.json"
	backupState  = "state.json"
	backupSeal   = "seal.key"
	backupBlobs  = "blobs/"
	backupSums   = "SHA256SUMS"
)

// A backupInfo is the content of about.json.
type backupInfo struct {
	Format    int            `json:"format"`
	Made      time.Time      `json:"made"`
	Version   string         `json:"version"` // of samara
	Cluster   string         `json:"cluster"`
	ClusterID string         `json:"cluster_id"`
	Revision  fleet.Revision `json:"revision"`
	Blobs     bool           `json:"blobs"` // whether it contains the blobs of images

	// Releases up to 0.4.0 write neither of these.
	NoQuorum bool                    `json:"no_quorum,omitempty"` // the state may lack acknowledged changes
	Images   map[string][]fleet.Blob `json:"images,omitempty"`    // that it is meant to contain, by NAME:VERSION
}

// backups writes backups.
type backups struct {
	dir     dir
	read    func(context.Context, fleet.Consistency) (fleet.State, error) // see raftstore.Store.Read
	boots   func(node string) []fleet.Boot
	blobs   *blob.Store
	events  *events.Log
	version string
	now     func() time.Time
}

// send answers a request for a backup, and records it in the event log.
func (b *backups) send(ctx context.Context, r *api.Request, w *api.StreamWriter) (err error) {
	e := api.EventOf(ctx, events.KindBackup)
	e.Text = "backup"
	b.events.Act(ctx, e, func() (map[string]string, error) {
		var o api.BackupOptions
		if o, err = api.ParseBackupOptions(r); err == nil {
			err = b.Write(ctx, w, o)
		}
		return nil, err
	})
	return err
}

// quorumTimeout is how long a backup waits for the newest state. A client waits 15 s for the first byte.
const quorumTimeout = 10 * time.Second

// Write writes a backup with the contents of overlays, and with the image versions that o selects.
func (b *backups) Write(ctx context.Context, w io.Writer, o api.BackupOptions) error {
	limit, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	state, err := b.read(limit, fleet.Linearizable)
	noQuorum := err != nil
	if noQuorum {
		if state, err = b.read(ctx, fleet.Stale); err != nil {
			return err
		}
	}
	cluster, ok := state.Cluster()
	if !ok {
		return fmt.Errorf("cluster: %w", fleet.ErrNotFound)
	}
	seal, err := b.dir.sealKey(cluster)
	if err != nil {
		return err
	}
	inUse := prune.InUse(state, b.boots)
	head := backupInfo{
		Format:    backupFormat,
		Made:      b.now().UTC(),
		Version:   b.version,
		Cluster:   cluster.Name,
		ClusterID: cluster.ID,
		Revision:  state.Revision(),
		Blobs:     o.Images != api.NoImages,
		NoQuorum:  noQuorum,
		Images: selectImages(state, func(ref fleet.ImageRef) bool {
			return o.Images == api.AllImages || o.Images == api.UsedImages && inUse(ref)
		}),
	}
	contents, err := b.held(state, head)
	if err != nil {
		return err
	}
	if gaps := contents.Gaps(); gaps != "" && !o.Incomplete {
		return fmt.Errorf("a complete backup is %w: %s; ask another controller, or add incomplete=1",
			fleet.ErrUnavailable, gaps)
	}
	var image bytes.Buffer
	if _, err := state.WriteTo(&image); err != nil {
		return err
	}
	about, err := json.MarshalIndent(head, "", "  ")
	if err != nil {
		return err
	}
	out := &backupWriter{tar: tar.NewWriter(w), made: b.now(), written: map[fleet.Digest]bool{}}
	out.put(backupAbout, int64(len(about)+1), bytes.NewReader(append(about, '\n')))
	out.put(backupState, int64(image.Len()), &image)
	out.put(backupSeal, int64(len(seal)), bytes.NewReader(seal))
	for one := range state.OverlayContents() {
		out.putBlob(ctx, b.blobs, one)
	}
	for _, version := range slices.Sorted(maps.Keys(head.Images)) {
		for _, one := range head.Images[version] {
			// An entry cannot be taken back, so a damaged blob that is to be left out must be found before.
			if !o.Incomplete || b.blobs.Verify(ctx, one.Digest) == nil {
				out.putBlob(ctx, b.blobs, one)
			}
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return out.close()
}

// selectImages returns the blobs of some image versions, by NAME:VERSION.
func selectImages(state fleet.State, wanted func(fleet.ImageRef) bool) map[string][]fleet.Blob {
	images := map[string][]fleet.Blob{}
	for img := range state.Images() {
		for _, v := range img.Versions {
			if ref := (fleet.ImageRef{Name: img.Name, Version: v.Number}); wanted(ref) {
				images[ref.String()] = v.Blobs()
			}
		}
	}
	return images
}

// held returns the blobs of a backup's images that this controller has. It fails if the content of an overlay is
// missing.
func (b *backups) held(state fleet.State, head backupInfo) (Backup, error) {
	for one := range state.OverlayContents() {
		if !b.blobs.Has(one.Digest) {
			return Backup{}, fmt.Errorf("overlays: this controller does not hold blob %s yet; "+
				"ask one that does (samara controller list)", one.Digest.Short())
		}
	}
	contents := Backup{head: head, blobs: map[string]int64{}}
	for _, one := range slices.Concat(slices.Collect(maps.Values(head.Images))...) {
		if b.blobs.Has(one.Digest) {
			contents.blobs[one.Digest.String()] = one.Size
		}
	}
	return contents, nil
}

// A backupWriter writes entries and computes their checksums. After an error it does nothing more.
type backupWriter struct {
	tar  *tar.Writer
	made time.Time
	sums bytes.Buffer
	err  error

	written map[fleet.Digest]bool
}

func (w *backupWriter) put(name string, size int64, r io.Reader) {
	if w.err != nil {
		return
	}
	if w.err = w.tar.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: size, ModTime: w.made, Format: tar.FormatPAX}); w.err != nil {
		return
	}
	sum := sha256.New()
	if _, w.err = io.Copy(io.MultiWriter(w.tar, sum), r); w.err == nil {
		fmt.Fprintf(&w.sums, "%x  %s\n", sum.Sum(nil), name)
	}
}

func (w *backupWriter) putBlob(ctx context.Context, from *blob.Store, b fleet.Blob) {
	if w.err != nil || w.written[b.Digest] {
		return
	}
	w.written[b.Digest] = true
	r, err := from.Open(b.Digest)
	if err != nil {
		w.err = err
		return
	}
	defer r.Close()
	w.put(backupBlobs+b.Digest.String(), b.Size, &contextReader{ctx, io.NewSectionReader(r, 0, r.Size())})
}

// close writes SHA256SUMS and the end of the archive.
func (w *backupWriter) close() error {
	sums := bytes.Clone(w.sums.Bytes())
	w.put(backupSums, int64(len(sums)), bytes.NewReader(sums))
	if w.err != nil {
		return fmt.Errorf("backup: %w", w.err)
	}
	if err := w.tar.Close(); err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	return nil
}

// A contextReader stops reading when its context ends.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c *contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
