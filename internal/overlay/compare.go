package overlay

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/textdiff"
)

// A FileChange is a path at which nodes get another file.
type FileChange struct {
	Path  string   `json:"path"`
	Nodes []string `json:"nodes"`
	Diff  string   `json:"diff"` // for the first node, as text
}

// compare is Checker.Compare. Each site has its own worker.
func compare(
	ctx context.Context, workers [2]*Worker, sites [2]*Site, names []string, progress func(done int),
) ([]FileChange, error) {
	render := func(nodes []string, w wanted) (all [2]map[string][]fleet.NodeFile, err error) {
		for i := 0; i < len(all) && err == nil; i++ {
			all[i] = map[string][]fleet.NodeFile{}
			_, err = workers[i].run(ctx, sites[i], request{Nodes: nextBoots(nodes), Wants: w},
				func(node string, files fleet.NodeFiles) { all[i][node] = files.Files })
		}
		return all, err
	}
	nodes := map[string][]string{} // by path
	done := 0
	for some := range slices.Chunk(names, checkChunk) {
		all, err := render(some, wantsDigests)
		if err != nil {
			return nil, err
		}
		for _, node := range some {
			if all[0][node] == nil || all[1][node] == nil {
				continue
			}
			for path, pair := range ByPath(all[0][node], all[1][node]) {
				if pair[0].Digest != pair[1].Digest || attributes(pair[0]) != attributes(pair[1]) {
					nodes[path] = append(nodes[path], node)
				}
			}
		}
		done += len(some)
		progress(done)
	}
	var changes []FileChange
	for _, path := range sortedKeys(nodes) {
		first := nodes[path][0]
		all, err := render([]string{first}, wantsFiles)
		if err != nil {
			return nil, err
		}
		diff, err := describe(sites[0], path, ByPath(all[0][first], all[1][first])[path])
		if err != nil {
			return nil, err
		}
		changes = append(changes, FileChange{path, nodes[path], diff})
	}
	return changes, nil
}

// NodeNames returns the names of all nodes of a state, sorted.
func NodeNames(s fleet.State) []string {
	names := make([]string, 0, s.CountNodes())
	for n := range s.Nodes() {
		names = append(names, n.Name)
	}
	return names
}

// ByPath pairs the files of two lists. A file that one of them lacks is the zero NodeFile.
func ByPath(before, after []fleet.NodeFile) map[string][2]fleet.NodeFile {
	pairs := map[string][2]fleet.NodeFile{}
	for i, files := range [...][]fleet.NodeFile{before, after} {
		for _, f := range files {
			pair := pairs[f.Path]
			pair[i] = f
			pairs[f.Path] = pair
		}
	}
	return pairs
}

// Attributes describes the type, mode, owner and link target of a file.
func Attributes(f fleet.NodeFile) string {
	return strings.Join(strings.Fields(fmt.Sprintf("%s %s %s:%s %s", cmp.Or(string(f.Type), "file"), f.Mode,
		cmp.Or(f.Owner, "root"), cmp.Or(f.Group, "root"), f.Target)), " ")
}

// attributes is Attributes with where the file comes from.
func attributes(f fleet.NodeFile) string {
	if f.Path == "" {
		return "as in the image"
	}
	return Attributes(f) + " of overlay " + f.Overlay
}

// describe returns how two files differ. It hides what only root may read, and what a site's template made of secrets.
func describe(s *Site, path string, pair [2]fleet.NodeFile) (text string, err error) {
	if was, is := attributes(pair[0]), attributes(pair[1]); was != is {
		text = strings.Trim(strconv.QuoteToGraphic(was+" -> "+is), `"`) + "\n"
	}
	if pair[0].Digest == pair[1].Digest {
		return text, nil
	}
	for i, f := range pair {
		if _, own := s.State.Overlay(f.Overlay); !f.Digest.IsZero() && (f.Mode&0o004 == 0 || f.Secret && own) {
			return text + "the content differs, and is secret\n", nil
		}
		if len(f.Content) == 0 && !f.Digest.IsZero() {
			if pair[i].Content, err = s.Content(f.Digest); err != nil {
				return "", fmt.Errorf("overlay %s: %s: %w", f.Overlay, path, err)
			}
		}
	}
	return text + textdiff.Unified(path+" before", path+" after", pair[0].Content, pair[1].Content), nil
}
