package overlay

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// shippedFiles has one directory for each overlay that comes with Samara. Templates stand where Warewulf has those with the same purpose, so that
// the ones that a site has changed replace them. The file "overlay" in it lists what the directory tree cannot
// say: lines of "comment TEXT", "on_change COMMAND", "mode PATH OCTAL" and "owner PATH USER:GROUP".
//
// A directory shipped-vN has the overlays that wrote other files up to overlay version N. They change only to
// correct a file that was wrong.
//
//go:embed all:shipped all:shipped-v*
var shippedFiles embed.FS

// Shipped returns the overlays that come with Samara at an overlay version, by name.
func Shipped(version int) map[string]fleet.Overlay { return shippedByVersion()[version] }

// KnownHostsOverlay is the name of the shipped overlay with the host keys of all nodes.
const KnownHostsOverlay = "samara.known_hosts"

// ShippedIn returns the overlays that come with Samara and lie below those of a state, by name. A site's overlay
// replaces KnownHostsOverlay as a whole: it may be older than the shipped one, and an upgrade must not change it.
func ShippedIn(state fleet.State) map[string]fleet.Overlay {
	all := Shipped(state.OverlayVersion())
	if _, own := state.Overlay(KnownHostsOverlay); own {
		all = maps.Clone(all)
		delete(all, KnownHostsOverlay)
	}
	return all
}

var shippedByVersion = sync.OnceValue(func() map[int]map[string]fleet.Overlay {
	all := map[int]map[string]fleet.Overlay{}
	for version := 1; version <= fleet.OverlayVersion; version++ {
		all[version] = map[string]fleet.Overlay{}
		for _, name := range fleet.AllShippedOverlays() {
			all[version][name] = readShipped(name, shippedDir(version, name))
		}
	}
	return all
})

// shippedDir returns the directory of an overlay in shippedFiles.
func shippedDir(version int, name string) string {
	for ; version < fleet.OverlayVersion; version++ {
		old := fmt.Sprintf("shipped-v%d/%s", version, name)
		if _, err := fs.Stat(shippedFiles, old); err == nil {
			return old
		}
	}
	return "shipped/" + name
}

// readShipped reads one embedded overlay. It panics if that is malformed, which every test of this package would show.
func readShipped(name, dir string) fleet.Overlay {
	o := fleet.Overlay{Name: name}
	modes, owners := map[string]fleet.Permissions{}, map[string]string{}
	about, err := shippedFiles.ReadFile(path.Join(dir, "overlay"))
	for line := range strings.Lines(string(about)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		first, second, _ := strings.Cut(value, " ")
		switch key {
		case "comment":
			o.Comment = value
		case "on_change":
			o.OnChange = value
		case "mode":
			modes[first], err = fleet.ParsePermissions(second)
		case "owner":
			owners[first] = second
		default:
			err = fmt.Errorf("unknown line %q", line)
		}
	}
	if err == nil {
		err = fs.WalkDir(shippedFiles, dir, func(file string, d fs.DirEntry, err error) error {
			at := strings.TrimPrefix(file, dir)
			if err != nil || d.IsDir() || at == "/overlay" {
				return err
			}
			content, err := shippedFiles.ReadFile(file)
			f := fleet.OverlayFile{Path: at, Size: int64(len(content)), Mode: modes[at]}
			f.Owner, f.Group, _ = strings.Cut(owners[at], ":")
			if len(content) > 0 {
				f.Digest = sha256.Sum256(content)
			}
			o.Files = append(o.Files, f)
			return err
		})
	}
	if err != nil {
		panic(fmt.Sprintf("overlay: %s: %v", dir, err))
	}
	return Merge(fleet.Overlay{}, o) // sorts the files
}

// ShippedContent returns the content of a file of an overlay that comes with Samara.
func ShippedContent(version int, overlay, name string) ([]byte, error) {
	return shippedFiles.ReadFile(shippedDir(version, overlay) + name)
}
