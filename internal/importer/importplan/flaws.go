package importplan

import (
	"bytes"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/overlay"
)

// CheckFlaws notes what is wrong with the files of nodes because of the images that are to be imported, which no
// controller can tell in a dry run. This replaces the findings of CheckImages about the flaws of an image alone. It
// returns the same as the warnings that the change will have.
func (p *Plan) CheckFlaws(after *overlay.Site) (warnings []string, err error) {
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
	site, bare := *after, *after
	dryRun := Plan{Target: p.Target, Edit: p.Edit, Missing: p.AbsentImages()}
	if bare.State, err = dryRun.draft(slices.Collect(after.State.Overlays())); err != nil {
		return nil, err
	}
	inDryRun := map[string]bool{} // the controller reports these, and it has all secrets
	for _, f := range overlay.Flaws(&bare, nodes) {
		inDryRun[f.What()] = true
	}
	site.ImageExcerpt = func(image fleet.ImageRef) ([]byte, error) { return excerpts[image.Name], nil }
	for _, f := range overlay.Flaws(&site, nodes) {
		if inDryRun[f.What()] {
			continue
		}
		text := f.Public().What()
		if f.Level == overlay.Fatal {
			text = "the import will be refused: " + text
		}
		warnings = append(warnings, f.String())
		p.Findings = append(p.Findings,
			migrate.Finding{Outcome: migrate.InImages, Nodes: hostlist.Fold(f.Nodes), Text: text})
	}
	return warnings, nil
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
