// Package secretscan finds and removes the secrets that Samara recognises in a root filesystem. Images travel
// unencrypted, so every machine on the boot network can read what they contain.
package secretscan

import (
	"archive/tar"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Secret is one key, password or hash. A file may have several.
type Secret struct {
	Path string // absolute

	rule rule
	sum  [sha256.Size]byte // of the secret alone, so that another change of its file makes no new secret
}

// Paths returns the files of some secrets, sorted.
func Paths(secrets []Secret) (paths []string) {
	for _, s := range secrets {
		paths = append(paths, s.Path)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// Harms returns the harm of adding a version with some secrets to an image, apart from those that it has published.
func Harms(image string, found, published []Secret) []fleet.Harm {
	known := map[[sha256.Size]byte]bool{}
	for _, s := range published {
		known[s.sum] = true
	}
	paths := Paths(slices.DeleteFunc(slices.Clone(found), func(s Secret) bool { return known[s.sum] }))
	if len(paths) == 0 {
		return nil
	}
	objects := make([]string, len(paths))
	for i, name := range paths {
		objects[i] = "image/" + image + name
	}
	return []fleet.Harm{harm.New(fleet.HarmExposeSecrets, objects,
		"image %s would have secrets that every machine on the boot network can read, in %s",
		image, phrase.List(paths, 20))}
}

// InTree returns the secrets of a tree.
func InTree(t *rootfs.Tree) ([]Secret, error) {
	list := func(dir string) ([]string, error) { return t.List(dir), nil }
	return scan(list, func(name string) (io.ReadCloser, error) {
		resolved, f := t.Resolve(name)
		if f == nil || f.Type != tar.TypeReg || rootfs.Excluded(resolved) {
			return nil, fs.ErrNotExist
		}
		return f.Content.Open(f.Size)
	})
}

// inFS returns the secrets of a filesystem, which must keep symbolic links within itself.
func inFS(root fs.FS) ([]Secret, error) {
	list := func(dir string) (names []string, err error) {
		if info, err := fs.Stat(root, dir); err != nil || !info.IsDir() {
			return nil, err
		}
		entries, err := fs.ReadDir(root, dir)
		for _, e := range entries {
			names = append(names, e.Name())
		}
		return names, err
	}
	return scan(list, func(name string) (io.ReadCloser, error) {
		if info, err := fs.Stat(root, name); err != nil || !info.Mode().IsRegular() {
			return nil, cmp.Or(err, fs.ErrNotExist)
		}
		return root.Open(name)
	})
}

// maxRead is how many bytes of a file are searched.
const maxRead = 64 << 20

// A scanner reads a root filesystem, and follows its links. It keeps the first error other than a missing file.
type scanner struct {
	list func(dir string) ([]string, error)
	open func(name string) (io.ReadCloser, error)
	err  error
}

func scan(list func(string) ([]string, error), open func(string) (io.ReadCloser, error)) (found []Secret, _ error) {
	s := &scanner{list: list, open: open}
	seen := map[string]bool{}
	search := func(r rule, names []string) {
		for _, name := range names {
			if seen[name] || selfSigned.MatchString(name) {
				continue
			}
			for _, secret := range r.secretsIn(s.read(name)) {
				found, seen[name] = append(found, Secret{"/" + name, r, sha256.Sum256(secret)}), true
			}
		}
	}
	for _, r := range s.rules() {
		search(r, s.glob(r.files...))
		if !r.unused {
			r.overlay = "" // none gives nodes a copy
			search(r, s.copies(r.files))
		}
	}
	return found, s.err
}

func (s *scanner) fail(name string, err error) {
	if s.err == nil && err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.err = fmt.Errorf("search /%s for secrets: %w", name, err)
	}
}

// glob returns the names that match patterns of path.Match.
func (s *scanner) glob(patterns ...string) (names []string) {
	for _, pattern := range patterns {
		dirs := []string{"."}
		if parent := path.Dir(pattern); parent != "." {
			dirs = s.glob(parent)
		}
		for _, dir := range dirs {
			entries, err := s.list(dir)
			s.fail(dir, err)
			for _, entry := range entries {
				if matches, _ := path.Match(path.Base(pattern), entry); matches {
					names = append(names, path.Join(dir, entry))
				}
			}
		}
	}
	return names
}

// copies returns the names that match patterns only without a copySuffix.
func (s *scanner) copies(patterns []string) (names []string) {
	for _, pattern := range patterns {
		for _, name := range s.glob(pattern + "?*") {
			isOriginal, _ := path.Match(pattern, name)
			if isCopy, _ := path.Match(pattern, copySuffix.ReplaceAllString(name, "")); isCopy && !isOriginal {
				names = append(names, name)
			}
		}
	}
	return names
}

// read returns nil for what is no regular file.
func (s *scanner) read(name string) (content []byte) {
	f, err := s.open(name)
	if err == nil {
		defer f.Close()
		content, err = io.ReadAll(io.LimitReader(f, maxRead))
	}
	s.fail(name, err)
	return content
}

// named returns the files that a setting names in some configuration files. Its group is an absolute path.
func (s *scanner) named(setting string, configs ...string) (names []string) {
	for _, config := range s.glob(configs...) {
		for _, match := range regexp.MustCompile(setting).FindAllSubmatch(s.read(config), -1) {
			names = append(names, strings.TrimPrefix(path.Clean(string(match[1])), "/"))
		}
	}
	return names
}
