package controller

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/blob"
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
}

// backups writes backups.
type backups struct {
	dir     dir
	state   func() fleet.State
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
		var blobs bool
		if blobs, err = r.Flag(api.BlobsParam); err == nil {
			err = b.Write(ctx, w, blobs)
		}
		return nil, err
	})
	return err
}

// Write writes a backup with the contents of overlays; with blobs, it has those of the images as well.
func (b *backups) Write(ctx context.Context, w io.Writer, blobs bool) error {
	state := b.state()
	cluster, ok := state.Cluster()
	if !ok {
		return fmt.Errorf("backup: cluster: %w", fleet.ErrNotFound)
	}
	seal, err := b.dir.sealKey(cluster)
	if err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	wanted, err := b.held(state, blobs)
	if err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	var image bytes.Buffer
	if _, err := state.WriteTo(&image); err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	about, err := json.MarshalIndent(backupInfo{Format: backupFormat, Made: b.now().UTC(), Version: b.version,
		Cluster: cluster.Name, ClusterID: cluster.ID, Revision: state.Revision(), Blobs: blobs}, "", "  ")
	if err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	out := &backupWriter{tar: tar.NewWriter(w), made: b.now()}
	out.put(backupAbout, int64(len(about)+1), bytes.NewReader(append(about, '\n')))
	out.put(backupState, int64(image.Len()), &image)
	out.put(backupSeal, int64(len(seal)), bytes.NewReader(seal))
	for _, one := range wanted {
		out.putBlob(ctx, b.blobs, one)
	}
	return out.close()
}

// held returns the contents of overlays, and with images the blobs of these, without duplicates. It fails if this controller lacks one.
func (b *backups) held(state fleet.State, images bool) ([]fleet.Blob, error) {
	list := []fleet.Blob{}
	seen := map[fleet.Digest]bool{}
	for one := range state.OverlayContents() {
		if seen[one.Digest] {
			continue
		}
		seen[one.Digest] = true
		if !b.blobs.Has(one.Digest) {
			return nil, fmt.Errorf("overlays: this controller does not hold blob %s yet; ask one that does (samara controller list)", one.Digest.Short())
		}
		list = append(list, one)
	}
	if !images {
		return list, nil
	}
	for img := range state.Images() {
		for _, v := range img.Versions {
			for _, one := range v.Blobs() {
				if seen[one.Digest] {
					continue
				}
				seen[one.Digest] = true
				if !b.blobs.Has(one.Digest) {
					return nil, fmt.Errorf("image %s: this controller does not hold blob %s yet; ask one that does (samara controller list)",
						fleet.ImageRef{Name: img.Name, Version: v.Number}, one.Digest.Short())
				}
				list = append(list, one)
			}
		}
	}
	return list, nil
}

// A backupWriter writes entries and computes their checksums. After an error it does nothing more.
type backupWriter struct {
	tar  *tar.Writer
	made time.Time
	sums bytes.Buffer
	err  error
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
	if w.err != nil {
		return
	}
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
