package overlays

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// imageFiles reads the files of images that templates and checks need, and keeps them: an image is verified as a whole
// before it is read. Its methods are safe for concurrent use.
type imageFiles struct {
	blobs *blob.Store
	reads singleflight.Group

	mu       sync.Mutex
	files    map[imagePath][]byte // nil if the image has no such file
	verified map[fleet.Digest]verifiedImage
	contents map[imagePath]diskcheck.Contents // by root and kernel release
}

type imagePath struct {
	root fleet.Digest
	path string
}

type verifiedImage struct {
	path string
	at   time.Time
}

const (
	maxImageFile     = 1 << 20          // bytes of a file of an image that templates can include
	maxImageFiles    = 256              // that are kept
	maxImageContents = 32               // that are kept
	imageFileTimeout = 15 * time.Minute // 100 GB at the speed of a disk
	verifiedFor      = time.Minute      // so that the files of one check need one verification
)

// read returns a file of an image. The error is fs.ErrNotExist only if the image was read and has no such file.
func (c *imageFiles) read(state fleet.State, ref fleet.ImageRef, path string) ([]byte, error) {
	_, v, err := state.ImageVersion(ref)
	if err != nil {
		return nil, err
	}
	name := imagePath{v.Root.Digest, path}
	c.mu.Lock()
	content, known := c.files[name]
	c.mu.Unlock()
	if !known {
		if content, err = c.load(name); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("this controller lacks image %s; if no other one has it, import it again", ref)
		} else if err != nil {
			return nil, fmt.Errorf("image %s: %w", ref, err)
		}
	}
	if content == nil {
		return nil, fs.ErrNotExist
	}
	return content, nil
}

// excerptPath stands for the rootfs.Excerpt of an image, which is kept like a file.
const excerptPath = ""

func (c *imageFiles) excerpt(state fleet.State, ref fleet.ImageRef) ([]byte, error) {
	return c.read(state, ref, excerptPath)
}

// readPacked reads a file or the excerpt from a squashfs.
func readPacked(ctx context.Context, file, path string) ([]byte, error) {
	if path != excerptPath {
		return image.ReadFile(ctx, file, path, maxImageFile)
	}
	root, err := squashfs.Open(file)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return rootfs.Excerpt(root)
}

// load reads a file into c.files. The error is fs.ErrNotExist if the store lacks the image.
func (c *imageFiles) load(name imagePath) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), imageFileTimeout)
	defer cancel()
	file, err, _ := c.reads.Do(name.root.String(), func() (any, error) { return c.verify(ctx, name.root) })
	if err != nil {
		return nil, err
	}
	content, err := readPacked(ctx, file.(string), name.path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && c.blobs.Has(name.root):
		content = nil
	case err != nil:
		return nil, err
	case content == nil:
		content = []byte{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.files == nil || len(c.files) >= maxImageFiles {
		c.files = map[imagePath][]byte{}
	}
	c.files[name] = content
	return content, nil
}

// ImageContents returns the programs and modules of an image version. It waits until ctx ends at most, while the
// reading goes on: no caller can make it start again.
func (o *Service) ImageContents(ctx context.Context, v fleet.ImageVersion) (diskcheck.Contents, error) {
	c, name := o.images, imagePath{v.Root.Digest, v.KernelRelease}
	c.mu.Lock()
	contents, known := c.contents[name]
	c.mu.Unlock()
	if known {
		return contents, nil
	}
	select {
	case r := <-c.reads.DoChan(name.root.String()+name.path+"/", func() (any, error) { return c.list(name) }):
		if errors.Is(r.Err, fs.ErrNotExist) {
			r.Err = errors.New("this controller lacks it")
		}
		return r.Val.(diskcheck.Contents), r.Err
	case <-ctx.Done():
		return contents, ctx.Err()
	}
}

// list reads the contents of an image for a kernel release into c.contents.
func (c *imageFiles) list(name imagePath) (contents diskcheck.Contents, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), imageFileTimeout)
	defer cancel()
	file, err, _ := c.reads.Do(name.root.String(), func() (any, error) { return c.verify(ctx, name.root) })
	if err != nil {
		return contents, err
	}
	root, err := squashfs.Open(file.(string))
	if err != nil {
		return contents, err
	}
	contents, err = diskcheck.ReadContents(root, name.path)
	if err = errors.Join(err, root.Close()); err != nil {
		return contents, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.contents == nil || len(c.contents) >= maxImageContents {
		c.contents = map[imagePath]diskcheck.Contents{}
	}
	c.contents[name] = contents
	return contents, nil
}

// verify returns the path of an image's root, which it verifies unless it has just done so.
func (c *imageFiles) verify(ctx context.Context, root fleet.Digest) (string, error) {
	c.mu.Lock()
	maps.DeleteFunc(c.verified, func(_ fleet.Digest, v verifiedImage) bool { return time.Since(v.at) > verifiedFor })
	v, recent := c.verified[root]
	c.mu.Unlock()
	if recent && c.blobs.Has(root) {
		return v.path, nil
	}
	path, err := c.blobs.Path(ctx, root)
	if err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.verified == nil {
		c.verified = map[fleet.Digest]verifiedImage{}
	}
	c.verified[root] = verifiedImage{path, time.Now()}
	return path, nil
}
