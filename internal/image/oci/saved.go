package oci

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// A savedLayer is the blob of a layer in a layout or an archive.
type savedLayer struct {
	file    *rootfs.File
	digests []v1.Hash // it has one of them
}

// Unpack returns the root filesystem of the container image that a tree holds as an OCI image layout, or as the archive of docker save
// or podman save. A tree without one is returned as it is. Unpack takes over the tree: closing the result closes it, too, and so does
// an error.
func Unpack(ctx context.Context, saved *rootfs.Tree, o Options) (*rootfs.Tree, error) {
	layers, err := o.savedLayers(saved)
	if err != nil {
		return nil, errors.Join(err, saved.Close())
	}
	if layers == nil {
		return saved, nil
	}
	if o.Progress != nil {
		o.Progress("unpack", 0, 0)
	}
	var digests []v1.Hash
	for _, l := range layers {
		digests = append(digests, l.digests[0])
	}
	tree, err := merge(ctx, o.Dir, digests, func(ctx context.Context, i int) (io.ReadCloser, error) { return layers[i].open(ctx) })
	if err != nil {
		return nil, errors.Join(err, saved.Close())
	}
	tree.Own(saved)
	return tree, nil
}

// open verifies the blob and returns it.
func (l savedLayer) open(ctx context.Context) (io.ReadCloser, error) {
	blob, err := l.file.Content.Open(l.file.Size)
	if err != nil {
		return nil, err
	}
	err = checkDigest(ctx, blob, l.digests...)
	err = errors.Join(err, blob.Close())
	if errors.Is(err, errDigest) {
		return nil, fmt.Errorf("layer %s is damaged: save or copy the image again", l.digests[0])
	}
	if err != nil {
		return nil, err
	}
	return l.file.Content.Open(l.file.Size)
}

// savedLayers returns the layers of the image in a tree, and nil if it holds none.
func (o Options) savedLayers(t *rootfs.Tree) ([]savedLayer, error) {
	if t.Lookup("usr") != nil || t.Lookup("etc") != nil {
		return nil, nil
	}
	// Archives of docker save are both, and their index may name platforms that they do not hold.
	if f := t.Lookup("manifest.json"); f != nil {
		return o.dockerLayers(t)
	}
	if f := t.Lookup("index.json"); f != nil {
		return o.layoutLayers(t)
	}
	return nil, nil
}

// layoutLayers reads an OCI image layout (OCI image specification, "Image Layout").
func (o Options) layoutLayers(t *rootfs.Tree) ([]savedLayer, error) {
	index, err := t.Read("index.json", maxDocument)
	if err != nil {
		return nil, err
	}
	blob := func(h v1.Hash) string { return path.Join("blobs", h.Algorithm, h.Hex) }
	m, err := o.findManifest(index, func(d v1.Descriptor) ([]byte, error) {
		text, err := t.Read(blob(d.Digest), maxDocument)
		if err != nil {
			return nil, err
		}
		if err := checkDigest(context.Background(), bytes.NewReader(text), d.Digest); err != nil {
			return nil, fmt.Errorf("%s is damaged: save or copy the image again", d.Digest)
		}
		return text, nil
	})
	if err != nil {
		return nil, err
	}
	var layers []savedLayer
	for _, l := range m.Layers {
		f := t.Lookup(blob(l.Digest))
		if f == nil && len(l.URLs) > 0 {
			return nil, fmt.Errorf("layer %s is not in it, but at %.200q: import the image from its registry (docker://IMAGE)",
				l.Digest, l.URLs[0])
		}
		if f == nil || f.Content == nil {
			return nil, fmt.Errorf("layer %s is not in it: save or copy the image again", l.Digest)
		}
		layers = append(layers, savedLayer{f, []v1.Hash{l.Digest}})
	}
	return layers, nil
}

// digestInName finds the digest that most programs name the file of a layer after.
var digestInName = regexp.MustCompile(`[0-9a-f]{64}`)

// dockerLayers reads an archive of docker save or podman save (Docker image specification v1.2, "Combined Image JSON + Filesystem
// Changeset Format").
func (o Options) dockerLayers(t *rootfs.Tree) ([]savedLayer, error) {
	text, err := t.Read("manifest.json", maxDocument)
	if err != nil {
		return nil, err
	}
	var images []struct {
		Config   string
		RepoTags []string
		Layers   []string
	}
	if err := json.Unmarshal(text, &images); err != nil {
		return nil, fmt.Errorf("manifest.json: %w", err)
	}
	if len(images) != 1 {
		var names []string
		for _, i := range images {
			names = append(names, i.RepoTags...)
		}
		return nil, severalImages(names)
	}
	config, err := t.Read(images[0].Config, maxDocument)
	if err != nil {
		return nil, err
	}
	if err := o.checkConfig(config); err != nil {
		return nil, err
	}
	var unpacked v1.ConfigFile
	if err := json.Unmarshal(config, &unpacked); err != nil {
		return nil, fmt.Errorf("%s: %w", images[0].Config, err)
	}
	if len(unpacked.RootFS.DiffIDs) != len(images[0].Layers) || len(images[0].Layers) == 0 {
		return nil, fmt.Errorf("%s does not describe its layers: save the image again", images[0].Config)
	}
	var layers []savedLayer
	for i, name := range images[0].Layers {
		_, f := t.Resolve(name)
		if f == nil || f.Content == nil {
			return nil, fmt.Errorf("layer %s is not in it: save the image again", name)
		}
		l := savedLayer{f, []v1.Hash{unpacked.RootFS.DiffIDs[i]}}
		if hex := digestInName.FindString(path.Base(name)); hex != "" {
			l.digests = append(l.digests, v1.Hash{Algorithm: "sha256", Hex: hex})
		}
		layers = append(layers, l)
	}
	return layers, nil
}
