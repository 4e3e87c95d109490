package image

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// Preview returns the warnings that an import would give about the files of a tree, which was read from a directory.
// The error says why an import would refuse it. There may be warnings with it.
func Preview(ctx context.Context, tree *rootfs.Tree, dir string) ([]string, error) {
	c := packedImage{fsys: treeFS{tree, dir}, tree: tree}
	if err := tree.CheckBoot(c.readText(ctx)); err != nil {
		return nil, err
	}
	warnings, err := c.warnings(ctx)
	if err != nil {
		return nil, err
	}
	found, left, err := c.kernels(ctx)
	if err != nil {
		return nil, err
	}
	for _, k := range found {
		if err = c.checkDrivers(ctx, k); err == nil {
			return warnings, nil
		}
		left = append(left, err)
	}
	return warnings, left[0] // CheckBoot has found a kernel
}

// A treeFS has the files of a directory that a tree has. It follows links within the tree.
type treeFS struct {
	tree *rootfs.Tree
	dir  string
}

// Open implements fs.FS.
func (t treeFS) Open(name string) (fs.File, error) {
	resolved, f := t.tree.Resolve(name)
	if f == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return os.Open(filepath.Join(t.dir, resolved))
}
