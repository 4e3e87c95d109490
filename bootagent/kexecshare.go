package bootagent

// This file sends the files of a kexec to other nodes: before the kexec to those that reboot at the same time, and
// after it to later waves. The files get into the next boot in an archive at the end of its initramfs.

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	uploadGap       = time.Second      // a node that has the kernel asks for the initramfs within this time
	maxUploadDelay  = 30 * time.Second // uploads to other nodes delay a kexec by at most this time
	keepBootFiles   = time.Hour        // the files are freed this long after the kexec or the last upload
	bootFilesMemory = 20               // the next boot gets the files if that many times their size is available
	carriedPrefix   = "kexec-"         // their names in the root of the initramfs begin with this
)

// minKexecUpload is the lowest upload limit, in bytes per second, with which a node sends the files. Up to a dozen
// nodes fetch them from it at once, and others wait for those.
const minKexecUpload = 50e6

// bootFileNames returns the names of kexecFiles.files.
func bootFileNames() []string { return []string{"kernel", "initramfs"} }

// open is seeder.Config.OpenFile.
func (k *kexecFiles) open(path string) (io.ReadCloser, int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, f := range k.files {
		if f.path() == path {
			k.uploads++
			return upload{io.NewSectionReader(f, 0, f.Size), k}, f.Size
		}
	}
	return nil, 0
}

// An upload is a file on its way to another node.
type upload struct {
	io.Reader
	from *kexecFiles
}

// Close implements io.Closer.
func (u upload) Close() error {
	u.from.mu.Lock()
	defer u.from.mu.Unlock()
	u.from.uploads--
	u.from.lastUsed = time.Now()
	return nil
}

// isIdle reports whether no node has fetched a file for some time.
func (k *kexecFiles) isIdle(d time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.uploads == 0 && time.Since(k.lastUsed) >= d
}

// awaitUploads returns once a time has come and no node fetches from this one, or after maxUploadDelay.
func (k *kexecFiles) awaitUploads(ctx context.Context, until time.Time) {
	ctx, cancel := context.WithTimeout(ctx, maxUploadDelay)
	defer cancel()
	for (time.Now().Before(until) || !k.isIdle(uploadGap)) && retry.Sleep(ctx, uploadGap/10) == nil {
	}
}

// extendInitramfs returns the initramfs, followed by a cpio archive with the kernel and that initramfs. The format is
// that of Linux's Documentation/driver-api/early-userspace/buffer-format.rst.
func (k *kexecFiles) extendInitramfs(files []*bootFile) (*os.File, error) {
	needed := bootFilesMemory * (files[0].Size + files[1].Size)
	if _, available, err := k.memory(); err != nil || available < needed {
		return nil, errors.Join(fmt.Errorf("less than %d MiB of RAM are available", needed>>20), err)
	}
	return newFileInRAM(func(w io.Writer) error {
		var failed error
		write := func(header string, data io.ReaderAt, size int64) { // each of both is padded to four bytes
			_, headerErr := w.Write(append([]byte(header), make([]byte, -len(header)&3)...))
			_, dataErr := io.Copy(w, io.NewSectionReader(data, 0, size))
			_, paddingErr := w.Write(make([]byte, -size&3))
			failed = errors.Join(failed, headerErr, dataErr, paddingErr)
		}
		write("", files[1], files[1].Size)
		for i, f := range files {
			write(cpioHeader(carriedPrefix+bootFileNames()[i], f.Size), f, f.Size)
		}
		write(cpioHeader("TRAILER!!!", 0), nil, 0)
		return failed
	})
}

// cpioHeader returns the header of a regular file in the format newc. Its fields are the inode, the mode, the owner,
// the group, the links, the time, the size, four device numbers, the size of the name, and a checksum.
func cpioHeader(name string, size int64) string {
	return fmt.Sprintf("070701%08x%08x%016x%08x%08x%08x%032x%08x%08x%s\x00",
		0, 0o100400, 0, 1, 0, size, 0, len(name)+1, 0, name)
}

// adopt takes the files that the boot before has put into the initramfs, whose root is dir. It computes their digests,
// since the kernel leaves a part of a file if it runs out of memory.
func (k *kexecFiles) adopt(dir string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, name := range bootFileNames() {
		f, err := moveToRAM(filepath.Join(dir, carriedPrefix+name))
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) { // the firmware has started this boot
				k.log.Warn("cannot keep the files of the kexec for other nodes", "err", err)
			}
			k.closeFiles()
			return
		}
		k.files = append(k.files, f)
	}
	k.adopted, k.lastUsed = true, time.Now()
}

// moveToRAM replaces a file with one that has no name.
func moveToRAM(name string) (*bootFile, error) {
	named, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer os.Remove(name)
	defer named.Close()
	f, sum := &bootFile{fetched: make(chan struct{})}, sha256.New()
	defer close(f.fetched)
	f.file, err = newFileInRAM(func(w io.Writer) (err error) {
		f.Size, err = io.Copy(io.MultiWriter(w, sum), named)
		return err
	})
	f.Digest = fleet.Digest(sum.Sum(nil))
	return f, err
}

func (k *kexecFiles) addTo(r *fleet.Report) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.adopted && k.seeding.canSend(minKexecUpload) && !k.seeding.isRebooting() {
		r.Swarm.Kernel, r.Swarm.Initramfs = k.files[0].Digest, k.files[1].Digest
	}
}

// run frees the adopted files once no node needs them, the settings have ended seeding, or ctx ends.
func (k *kexecFiles) run(ctx context.Context) {
	for !k.isIdle(keepBootFiles) && !k.seeding.pausedBySettings().ended && retry.Sleep(ctx, time.Minute) == nil {
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.adopted {
		k.closeFiles()
	}
}

// drop frees the files.
func (k *kexecFiles) drop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closeFiles()
}

// closeFiles frees the files, and so ends their uploads. The caller holds k.mu.
func (k *kexecFiles) closeFiles() {
	for _, f := range k.files {
		_ = f.file.Close() // nobody needs it again
	}
	k.files, k.adopted = nil, false
}
