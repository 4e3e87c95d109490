package warewulf

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// A rootDir is the root directory of a server: "/", or where its disk is mounted. Symbolic links are followed as on the server.
type rootDir string

// findRoot returns the root directory above a directory of this machine, and the path from there.
func findRoot(dir string) (rootDir, string, error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", "", err
	}
	if info, err := os.Stat(abs); err != nil {
		return "", "", err
	} else if !info.IsDir() {
		return "", "", fmt.Errorf("%s: not a directory; want the root of a Warewulf server's disk, or its /etc/warewulf", dir)
	}
	for root := abs; ; root = filepath.Dir(root) {
		if rootDir(root).isRoot() || root == filepath.Dir(root) {
			return rootDir(root), strings.TrimSuffix(strings.TrimPrefix(abs, strings.TrimSuffix(root, "/")), "/"), nil
		}
	}
}

// isRoot reports whether d is the root of a disk, or of a copy of Warewulf's directories, which may have no /usr.
// The prefix of an installation has etc/warewulf too.
func (d rootDir) isRoot() bool {
	if info, err := os.Stat(d.path("/usr")); err == nil && info.IsDir() {
		return true
	}
	inOpt, _ := fs.Glob(os.DirFS(string(d)), "opt/*/etc/warewulf") // the pattern is valid
	isPrefix := strings.HasSuffix(string(d), "/usr/local") || d.has("/bin/wwctl") ||
		path.Base(path.Dir(string(d))) == "opt" && d.first("/var/lib/warewulf", "/var/local/warewulf") == ""
	return (len(inOpt) > 0 || d.has("/etc/warewulf")) && !isPrefix
}

// path returns where a path of the server is on this machine.
func (d rootDir) path(name string) string {
	resolved, _ := rootpath.Follow(name, func(at string) (string, error) { // a loop fails when the path is opened
		target, _ := os.Readlink(filepath.Join(string(d), at)) // most are no links
		return target, nil
	})
	return filepath.Join(string(d), resolved)
}

func (d rootDir) has(name string) bool {
	_, err := os.Stat(d.path(name))
	return err == nil
}

// list returns the names in a directory, or none if it cannot be read.
func (d rootDir) list(dir string) []string {
	entries, _ := os.ReadDir(d.path(dir))
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names
}

// first returns the first of some directories that exists, or "".
func (d rootDir) first(dirs ...string) string {
	if i := slices.IndexFunc(dirs, func(dir string) bool { return dir != "" && d.has(dir) }); i >= 0 {
		return dirs[i]
	}
	return ""
}
