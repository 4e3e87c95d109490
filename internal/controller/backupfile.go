package controller

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/prune"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Backup is the table of contents of a backup.
type Backup struct {
	head  backupInfo
	blobs map[string]int64 // digest to size

	// resets are the restores and recoveries in the history of its state. Only VerifyBackup sets them.
	resets []fleet.Record
}

// VerifyBackup reads a backup with the checks of a restore. images is what the controller was asked for.
func VerifyBackup(r io.Reader, images api.BackupImages) (Backup, error) {
	b, err := checkBackup(r)
	if err == nil && images != api.NoImages && !b.head.Blobs { // a controller up to 0.4.0 has left them all out
		b.head.Images = selectImages(b.state, prune.InUse(b.state, func(string) []fleet.Boot { return nil }))
	}
	for r := range b.state.Records() {
		if r.Kind == (fleet.ReplaceControllers{}).Kind() {
			b.resets = append(b.resets, r)
		}
	}
	return b.Backup, err
}

// Missing returns the image versions, as NAME:VERSION, that b was meant to contain and does not.
func (b Backup) Missing() (versions []string) {
	isMissing := func(one fleet.Blob) bool { return !b.has(one.Digest.String()) }
	for _, version := range slices.Sorted(maps.Keys(b.head.Images)) {
		if slices.ContainsFunc(b.head.Images[version], isMissing) {
			versions = append(versions, version)
		}
	}
	return versions
}

func (b Backup) has(digest string) bool {
	_, ok := b.blobs[digest]
	return ok
}

// Gaps returns why b is incomplete, or "".
func (b Backup) Gaps() string {
	var gaps []string
	if b.head.NoQuorum {
		gaps = append(gaps, fmt.Sprintf("the controller has no quorum, so changes after revision %d may be missing",
			b.head.Revision))
	}
	if missing := b.Missing(); len(missing) > 0 {
		gaps = append(gaps, fmt.Sprintf("the controller did not deliver %s (%s)",
			phrase.Count(len(missing), "image version"), strings.Join(missing, ", ")))
	}
	return strings.Join(gaps, ", and ")
}

// Destination returns the file in which b is stored if a user has asked for name. If that file must be kept, reason
// says why, and b goes to the first of NAME.extra-1, NAME.extra-2 and so on that it may replace. So a fault that lasts
// for many nights costs one more file, and not one for each night.
func (b Backup) Destination(name string) (file, reason string) {
	reason = b.whyKeep(name)
	file = name
	for n := 1; b.whyKeep(file) != ""; n++ {
		file = fmt.Sprintf("%s.extra-%d", name, n)
	}
	return file, reason
}

// whyKeep returns why b must not replace a file, or "".
func (b Backup) whyKeep(file string) string {
	old, err := listBackup(file)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "cannot be read"
	case err != nil: // there is no such file, or it is no backup
		return ""
	case old.head.ClusterID != b.head.ClusterID:
		return "is a backup of another cluster, " + old.head.Cluster
	case slices.ContainsFunc(b.resets, old.wasLeftBehindBy):
		return "has changes that the cluster has lost by a restore or a recovery"
	case b.Gaps() == "":
		return ""
	case old.head.Revision > b.head.Revision:
		return fmt.Sprintf("has the newer revision %d", old.head.Revision)
	case old.isMoreCompleteThan(b):
		return "is more complete"
	}
	return ""
}

// wasLeftBehindBy reports whether a restore or a recovery has taken the cluster back to a state before that of b.
func (b Backup) wasLeftBehindBy(reset fleet.Record) bool {
	return b.head.Made.Before(reset.At) && b.head.Revision >= reset.Revision
}

// isMoreCompleteThan reports whether b has blobs that an incomplete backup lacks. That does not count between two
// backups with the same gaps: images and overlays have merely moved on.
func (b Backup) isMoreCompleteThan(other Backup) bool {
	digests, missing := slices.Collect(maps.Keys(b.blobs)), b.Missing()
	hasMore := slices.ContainsFunc(digests, func(digest string) bool { return !other.has(digest) })
	hasNewGap := slices.ContainsFunc(other.Missing(), func(v string) bool { return !slices.Contains(missing, v) })
	return hasMore && (b.Gaps() == "" || hasNewGap || len(b.head.Images) > len(other.head.Images))
}

// listBackup reads the table of contents of a file without verifying it, which takes no time even with images.
func listBackup(name string) (Backup, error) {
	b := Backup{blobs: map[string]int64{}}
	if info, err := os.Lstat(name); err != nil || !info.Mode().IsRegular() {
		return b, fs.ErrNotExist
	}
	f, err := os.Open(name)
	if err != nil {
		return b, err
	}
	defer f.Close()
	in := tar.NewReader(f)
	if h, err := in.Next(); err != nil || h.Name != backupAbout {
		return b, ErrBackup
	}
	if err := json.NewDecoder(in).Decode(&b.head); err != nil {
		return b, err
	}
	for h, err := in.Next(); err == nil; h, err = in.Next() {
		if digest, isBlob := strings.CutPrefix(h.Name, backupBlobs); isBlob {
			b.blobs[digest] = h.Size
		}
	}
	return b, nil
}
