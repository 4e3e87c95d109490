// Package namecheck finds the host names in the mounts, time servers and Slurm settings of nodes, and checks that each
// node can resolve them by its own hosts file or name servers.
package namecheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Glob returns the files of an image that match a pattern, as fs.Glob does.
type Glob func(image fleet.ImageRef, pattern string) []string

// Check returns the names that it cannot confirm for some nodes of a site. It asks for a name once for all nodes with
// the same name servers, and waits only a few seconds for all answers together.
func Check(
	ctx context.Context, site *overlay.Site, glob Glob, nodes []string, exchange Exchange,
) ([]migrate.Finding, error) {
	c := checker{site: site, glob: glob, groups: map[string]*group{}}
	var report migrate.Report
	note := func(node, field, text string) {
		report.Add(migrate.Unresolved, "", 0, fleet.Ref{Kind: fleet.ObjectNode, Name: node}, field, text)
	}
	renderer, resolve := overlay.NewRenderer(), site.State.Resolver()
	renderer.SetSite(site)
	for _, name := range nodes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		n, exists := resolve(name)
		if !exists || n.BootsLocally() {
			continue
		}
		rendered, err := renderer.Render(name, fleet.ImageRef{})
		if f, ok := errors.AsType[*overlay.Failure](err); ok {
			err = fmt.Errorf("overlay %s: %s", f.Overlay, f.Public().Reason)
		}
		if err == nil {
			err = c.add(n, rendered.Files)
		}
		if err != nil {
			note(name, "", "their files cannot be read, so no name was checked: "+err.Error())
		}
	}
	var lookups []lookup
	for _, key := range slices.Sorted(maps.Keys(c.groups)) {
		for _, u := range c.groups[key].uses {
			lookups = append(lookups, u.lookup)
		}
	}
	reasons := resolveAll(ctx, site.State, lookups, exchange)
	for _, g := range c.groups {
		names := map[[2]string][]string{} // by file and reason
		for _, u := range g.uses {
			if key := [2]string{u.file, reasons[u.lookup]}; key[1] != "" {
				names[key] = append(names[key], u.name)
			}
		}
		for key, list := range names {
			text := phrase.Abbreviate(hostlist.Fold(list), 200, "…") + ": " + key[1]
			for _, node := range g.nodes {
				note(node, key[0], text)
			}
		}
	}
	return report.Findings(), ctx.Err()
}

type checker struct {
	site   *overlay.Site
	glob   Glob
	groups map[string]*group // by their image and the digests of their files
}

// A group is nodes with the same files, and the names in these that their hosts file lacks.
type group struct {
	nodes []string
	uses  []use
}

// A use is a name in a file.
type use struct {
	file string
	lookup
}

const hostsFile, resolvConf = "/etc/hosts", "/etc/resolv.conf"

// add adds a resolved node, which has some files from its overlays, to its group.
func (c *checker) add(n fleet.Node, files []fleet.NodeFile) error {
	files = slices.DeleteFunc(files, func(f fleet.NodeFile) bool {
		return f.Path != hostsFile && f.Path != resolvConf &&
			!slices.ContainsFunc(sources, func(s source) bool { return s.has(f.Path) })
	})
	key := n.Image.String()
	for _, f := range files {
		key += f.Path + f.Digest.String()
	}
	g := c.groups[key]
	if g == nil {
		texts, err := c.read(n.Image, files)
		if err != nil {
			return err
		}
		g = &group{uses: usesIn(texts)}
		c.groups[key] = g
	}
	g.nodes = append(g.nodes, n.Name)
	return nil
}

// read returns the contents of a node's files without comments, by path: those of overlays, and else of its image.
func (c *checker) read(image fleet.ImageRef, files []fleet.NodeFile) (texts map[string]string, err error) {
	texts = map[string]string{}
	names := []string{hostsFile, resolvConf}
	for _, s := range sources {
		for _, pattern := range s.files {
			for _, name := range c.glob(image, pattern[1:]) {
				names = append(names, "/"+name)
			}
		}
	}
	for _, name := range names {
		content, _ := c.site.ImageFile(image, name)    // it may be missing, or a directory
		if !strings.HasPrefix(string(content), "#!") { // autofs comes with maps that are programs
			texts[name] = comment.ReplaceAllString(string(content), "")
		}
	}
	for _, f := range files {
		if len(f.Content) == 0 && !f.Digest.IsZero() {
			if f.Content, err = c.site.Content(f.Digest); err != nil {
				return nil, err
			}
		}
		texts[f.Path] = comment.ReplaceAllString(string(f.Content), "")
	}
	return texts, nil
}

// usesIn returns the names in the files of a node that its hosts file lacks.
func usesIn(texts map[string]string) (uses []use) {
	listed := sync.OnceValue(func() map[string]bool { return namesInHosts(texts[hostsFile]) })
	resolver := strings.Join(resolverLine.FindAllString(texts[resolvConf], -1), "\n")
	for _, s := range sources {
		for _, file := range slices.Sorted(maps.Keys(texts)) {
			if !s.has(file) {
				continue
			}
			for _, name := range s.hosts(texts[file]) {
				name = strings.ToLower(name)
				if _, err := netip.ParseAddr(name); err != nil && hostName.MatchString(name) && !listed()[name] {
					uses = append(uses, use{file, lookup{name, resolver}})
				}
			}
		}
	}
	return uses
}

// namesInHosts returns the names in a hosts file, in lower case, and localhost.
func namesInHosts(text string) map[string]bool {
	names := map[string]bool{"localhost": true}
	for name := range strings.FieldsSeq(strings.ToLower(text)) {
		names[name] = true
	}
	return names
}
