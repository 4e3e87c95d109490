package warewulf

import (
	"crypto/sha1"
	_ "embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

//go:embed stock.txt
var stockList string

// stock has the lines of stock.txt: IDs of contents, and paths. It also has the directories of the paths, with a "/"
// at their end.
var stock = sync.OnceValue(func() map[string]bool {
	lines := map[string]bool{}
	for line := range strings.Lines(stockList) {
		line = strings.TrimSpace(line)
		lines[line], lines[path.Dir(line)+"/"] = true, true
	}
	return lines
})

// maxStock is more than the size of the largest file in stock.txt, in bytes.
const maxStock = 64 << 10

// isStockFile reports whether a file, link or empty directory of an overlay comes with a release of Warewulf. It has
// the name on this machine, and the path onNode.
func isStockFile(name, onNode string, e fs.DirEntry) (bool, error) {
	switch {
	case e.IsDir():
		return strings.HasPrefix(onNode+"/", "/warewulf/"), nil // make install creates some there
	case path.Base(onNode) == "wwclient" && strings.HasPrefix(onNode, "/warewulf/"): // a binary
		return true, nil
	case !stock()[onNode]:
		return false, nil
	}
	info, err := e.Info()
	var content []byte
	switch {
	case err != nil:
	case e.Type()&fs.ModeSymlink != 0:
		var target string
		target, err = os.Readlink(name)
		content = []byte(target)
	case e.Type().IsRegular() && info.Size() <= maxStock:
		content, err = os.ReadFile(name)
	default:
		return false, nil
	}
	return isStockContent(string(content)) || len(content) == 0 && stock()["empty "+onNode], err
}

func isStockContent(content string) bool {
	id := sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(content), content))
	return stock()[fmt.Sprintf("%x", id[:8])]
}

// useStockFiles records the files in a directory of the server that come with Warewulf, and returns the others.
func (s *Site) useStockFiles(dir string) (others []string) {
	for _, name := range s.root.list(dir) {
		if file := path.Join(dir, name); isStockContent(s.root.readText(file)) {
			s.use(file)
		} else {
			others = append(others, file)
		}
	}
	return others
}

// stockPatterns match the files that Warewulf's own templates name, one for each device or filesystem.
var stockPatterns = []string{
	"/etc/NetworkManager/conf.d/warewulf-unmanaged.conf",
	"/etc/NetworkManager/system-connections/warewulf-*.conf",
	"/etc/network/interfaces.d/*",
	"/etc/sysconfig/network-scripts/ifcfg-*.conf",
	"/etc/sysconfig/network-scripts/route-*.conf",
	"/etc/systemd/network/10-persistent-net-*.link",
	"/etc/systemd/network/10-ww4-*",
	"/etc/systemd/system/*.mount",
	"/etc/systemd/system/*.swap",
	"/etc/systemd/system/local-fs.target.wants/*.mount",
	"/etc/systemd/system/local-fs.target.wants/*.swap",
	"/etc/wicked/ifconfig/ifcfg-*.xml",
	"/warewulf/bin",
	"/warewulf/bin/wwclient",
	"/warewulf/sfdisk/device-*",
	"/warewulf/wwclient",
}

// IsStockPath reports whether Warewulf itself puts a file or directory at a path of nodes: by an overlay that comes
// with it, or as the backup of a file that a later overlay replaces.
func IsStockPath(name string) bool {
	return stock()[name] || stock()[name+"/"] || stock()[name+fleet.TemplateSuffix] ||
		strings.HasSuffix(name, ".wwbackup") ||
		slices.ContainsFunc(stockPatterns, func(pattern string) bool {
			matches, _ := path.Match(pattern, name) // the patterns are valid
			return matches
		})
}
