package kmod

import (
	"cmp"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A searchOrder is an image's depmod.d(5): which of several files with the same module depmod prefers.
type searchOrder struct {
	dirs      []string        // the most preferred first; "built-in" stands for all that are not named
	overrides map[string]bool // paths without extension, preferred to all
	excluded  map[string]bool // names of directories
}

const otherDirs = "built-in"

func readSearchOrder(fsys fs.FS, release string) (searchOrder, error) {
	o := searchOrder{overrides: map[string]bool{}, excluded: map[string]bool{"build": true, "source": true}}
	directives, err := readDirectives(fsys, "depmod.d")
	for _, d := range directives {
		switch args := append([]string{d.Name}, strings.Fields(d.Rest)...); {
		case d.Command == "search":
			o.dirs = append(o.dirs, args...)
		case d.Command == "exclude":
			for _, name := range args {
				o.excluded[name] = true
			}
		case d.Command == "override" && len(args) >= 3:
			if ok, _ := regexp.MatchString(args[1], release); ok || args[1] == "*" {
				o.overrides[path.Join(args[2], args[0])] = true
			}
		}
	}
	if o.dirs == nil {
		o.dirs = []string{"updates"}
	}
	o.dirs = append(o.dirs, otherDirs)
	return o, err
}

// rank returns a lower number for a file that depmod prefers.
func (o searchOrder) rank(file string) int {
	if name, _, _ := strings.Cut(path.Base(file), "."); o.overrides[path.Join(path.Dir(file), name)] {
		return -1
	}
	if i := slices.IndexFunc(o.dirs, func(dir string) bool { return strings.HasPrefix(file, dir+"/") }); i >= 0 {
		return i
	}
	return slices.Index(o.dirs, otherDirs)
}

// compare orders files by rank. Among equals depmod takes the first that it happens to read; here the names of the
// directories decide, which gives the order of Enterprise Linux: extra, kernel, weak-updates.
func (o searchOrder) compare(a, b string) int {
	return cmp.Or(cmp.Compare(o.rank(a), o.rank(b)), strings.Compare(a, b))
}

var moduleFile = regexp.MustCompile(`\.ko(\.gz|\.xz|\.zst)?$`)

// maxLinkedDirs limits how many links to directories are followed: they may form a loop.
const maxLinkedDirs = 64

// search returns the files of each module below dir, in the order of preference. Some may be links to nothing.
func (o searchOrder) search(fsys fs.FS, dir string) (map[string][]string, error) {
	found, links := map[string][]string{}, 0
	for queue := []string{"."}; len(queue) > 0; queue = queue[1:] {
		entries, err := fs.ReadDir(fsys, path.Join(dir, queue[0]))
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			switch file := path.Join(queue[0], e.Name()); {
			case o.excluded[e.Name()]:
			case e.IsDir():
				queue = append(queue, file)
			case moduleFile.MatchString(file):
				found[Name(file)] = append(found[Name(file)], file)
			case e.Type() == fs.ModeSymlink && links < maxLinkedDirs:
				if info, err := fs.Stat(fsys, path.Join(dir, file)); err == nil && info.IsDir() {
					queue, links = append(queue, file), links+1
				}
			}
		}
	}
	for _, files := range found {
		slices.SortFunc(files, o.compare)
	}
	return found, nil
}
