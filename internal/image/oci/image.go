// Package oci reads the root filesystems of container images: from registries, and from the layouts and archives that podman save,
// docker save, buildah and skopeo write. It applies the layers itself, because mutate.Extract of go-containerregistry gives a hard
// link the contents of a file that a later layer put under its other name.
package oci

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Options describe how to read an image.
type Options struct {
	Dir       string // where files are unpacked; its subdirectory layers is the cache of downloaded layers
	Platform  string // such as linux/arm64 or arm64; empty for Linux on this machine's architecture
	PlainHTTP bool   // accept a registry without TLS

	// Progress and Warn may be nil. They are called from several goroutines, one at a time.
	Progress func(step string, done, total int64) // in bytes
	Warn     func(text string)                    // of a delay that a registry asks for
}

// platform returns the platform to look for.
func (o Options) platform() v1.Platform {
	p := v1.Platform{OS: "linux", Architecture: runtime.GOARCH}
	if o.Platform != "" {
		p.Architecture, p.Variant, _ = strings.Cut(strings.TrimPrefix(o.Platform, "linux/"), "/")
	}
	return p
}

const (
	maxDocument = 8 << 20 // of a manifest or configuration; registries accept 4 MiB
	maxIndexes  = 4       // one in another
)

// findManifest returns the manifest for o's platform that a manifest or an index leads to. read returns a verified document.
func (o Options) findManifest(document []byte, read func(v1.Descriptor) ([]byte, error)) (v1.Manifest, error) {
	for range maxIndexes {
		var index v1.IndexManifest
		if err := json.Unmarshal(document, &index); err != nil {
			return v1.Manifest{}, fmt.Errorf("its manifest cannot be read: %w", err)
		}
		if index.Manifests == nil {
			return o.checkManifest(document, read)
		}
		found, err := o.choose(index.Manifests)
		if err != nil {
			return v1.Manifest{}, err
		}
		if document, err = read(found); err != nil {
			return v1.Manifest{}, err
		}
	}
	return v1.Manifest{}, errors.New("its index leads to further indexes without an end")
}

// checkManifest parses a manifest, and checks that it is for the platform that was asked for.
func (o Options) checkManifest(document []byte, read func(v1.Descriptor) ([]byte, error)) (m v1.Manifest, err error) {
	if err := json.Unmarshal(document, &m); err != nil {
		return m, fmt.Errorf("its manifest cannot be read: %w", err)
	}
	if len(m.Layers) == 0 {
		return m, errors.New("it has no layers: this is not the image of a root filesystem")
	}
	if o.Platform == "" {
		return m, nil
	}
	config, err := read(m.Config)
	if err != nil {
		return m, err
	}
	return m, o.checkConfig(config)
}

// checkConfig returns an error if the configuration of the only image is for another platform than the one that was asked for.
func (o Options) checkConfig(config []byte) error {
	var is v1.Platform
	if err := json.Unmarshal(config, &is); err != nil {
		return fmt.Errorf("its configuration cannot be read: %w", err)
	}
	if o.Platform != "" && !is.Satisfies(o.platform()) {
		return fmt.Errorf("there is no image for %s, only for %s", o.platform(), is)
	}
	return nil
}

// choose returns the entry of an index that is for o's platform.
func (o Options) choose(entries []v1.Descriptor) (v1.Descriptor, error) {
	var found []v1.Descriptor
	var platforms, names []string
	for _, d := range entries {
		if d.Platform != nil && !d.Platform.Satisfies(o.platform()) {
			if d.Platform.OS != "unknown" { // of an attestation
				platforms = append(platforms, d.Platform.String())
			}
			continue
		}
		if slices.ContainsFunc(found, func(other v1.Descriptor) bool { return other.Digest == d.Digest }) {
			continue
		}
		found = append(found, d)
		if name := d.Annotations["org.opencontainers.image.ref.name"]; name != "" {
			names = append(names, name)
		}
	}
	switch {
	case len(found) == 0 && len(platforms) == 0:
		return v1.Descriptor{}, errors.New("its index is empty")
	case len(found) == 0:
		return v1.Descriptor{}, fmt.Errorf(
			"there is no image for %s: choose another platform, such as --platform %s (there are %s)",
			o.platform(), phrase.ShellWord(platforms[0]), strings.Join(platforms, ", "))
	case len(names) > 1:
		return v1.Descriptor{}, severalImages(names)
	}
	return found[0], nil
}

func severalImages(names []string) error {
	return fmt.Errorf("it holds several images (%s): save only one of them", strings.Join(names, ", "))
}

// maxReaders is how many layers are downloaded and unpacked at once.
const maxReaders = 3

// merge returns the tree that layers make. open returns the verified blob of a layer; it is called concurrently.
func merge(ctx context.Context, dir string, layers []v1.Hash, open func(ctx context.Context, i int) (io.ReadCloser, error)) (*rootfs.Tree, error) {
	tree := rootfs.NewTree()
	read := make([]*rootfs.Layer, len(layers))
	readers, ctx := errgroup.WithContext(ctx)
	readers.SetLimit(maxReaders)
	for i, digest := range layers {
		readers.Go(func() error {
			blob, err := open(ctx, i)
			if err != nil {
				return err
			}
			defer blob.Close()
			if read[i], err = rootfs.ReadLayer(ctx, blob, dir); err != nil {
				return fmt.Errorf("layer %s: %w", digest, err)
			}
			return nil
		})
	}
	err := readers.Wait()
	for i, l := range read {
		switch {
		case l != nil && err != nil:
			tree.Own(l)
		case err == nil:
			if err = tree.Apply(l); err != nil {
				err = fmt.Errorf("layer %s: %w", layers[i], err)
			}
		}
	}
	if err != nil {
		return nil, errors.Join(err, tree.Close())
	}
	return tree, nil
}

// errDigest means that a layer is not what the manifest says.
var errDigest = errors.New("wrong digest")

// checkDigest reads a blob, which must have one of the digests.
func checkDigest(ctx context.Context, blob io.Reader, digests ...v1.Hash) error {
	h, err := v1.Hasher(digests[0].Algorithm)
	if err != nil {
		return err
	}
	buf := make([]byte, 1<<20)
	for {
		n, err := blob.Read(buf)
		h.Write(buf[:n])
		if errors.Is(err, io.EOF) {
			break
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
	}
	sum := h.Sum(nil)
	if !slices.ContainsFunc(digests, func(d v1.Hash) bool { return d.Hex == fmt.Sprintf("%x", sum) }) {
		return errDigest
	}
	return nil
}
