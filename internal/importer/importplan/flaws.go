package importplan

import (
	"bytes"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/overlay"
)

// CheckFlaws returns the warnings about the images that are to be imported, with the overlays of their nodes. No
// controller can give these in a dry run. They replace the findings of CheckImages about the flaws of an image alone.
func (p *Plan) CheckFlaws(after *overlay.Site) (warnings []string) {
	users := map[string][]string{} // nodes, by image
	for n := range after.State.ResolveAll() {
		users[n.Image.Name] = append(users[n.Image.Name], n.Name)
	}
	var nodes []string
	excerpts := map[string][]byte{}
	for _, i := range p.Images {
		excerpt, flaws, err := readExcerpt(i)
		if err != nil || users[i.Name] == nil { // CheckImages has noted what there is to say
			continue
		}
		excerpts[i.Name], nodes = excerpt, append(nodes, users[i.Name]...)
		p.Findings = slices.DeleteFunc(p.Findings, func(f migrate.Finding) bool {
			isFlaw := func(flaw rootfs.Flaw) bool { return flaw.String() == f.Text }
			return f.Field == "image "+i.Name && slices.ContainsFunc(flaws, isFlaw)
		})
	}
	site := *after
	site.ImageExcerpt = func(image fleet.ImageRef) ([]byte, error) { return excerpts[image.Name], nil }
	for _, f := range overlay.Flaws(&site, nodes) {
		warnings = append(warnings, f.String())
	}
	return warnings
}

// readExcerpt returns the rootfs.Excerpt of an image without the files that the site excludes, and its flaws.
func readExcerpt(i migrate.Image) ([]byte, []rootfs.Flaw, error) {
	whole, err := rootfs.Excerpt(rootpath.FS(i.Path))
	if err != nil {
		return nil, nil, err
	}
	tree, err := rootfs.ParseExcerpt(whole)
	if err != nil {
		return nil, nil, err
	}
	removeExcluded(tree, i)
	var rest bytes.Buffer
	err = tree.WriteTar(&rest)
	return rest.Bytes(), tree.Flaws(), err
}
