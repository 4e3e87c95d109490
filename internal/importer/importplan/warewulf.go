package importplan

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/namecheck"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/overlay"
)

// ReadWarewulf computes the edit that adds all objects of a site, and updates those that exist.
func (p *Plan) ReadWarewulf(ctx context.Context, c *api.Client, site *warewulf.Site, withImages, overwrite bool) error {
	if err := p.ReadCluster(ctx, c, overwrite); err != nil {
		return err
	}
	now := p.Target
	p.warewulf, p.ownFiles = site, nil
	p.AddImages(site.Images, withImages)
	var findings []migrate.Finding
	var includes []include
	p.Edit, findings = site.Edit(now.State, now.Edited)
	p.KeepImages() // which templates read
	overlays, err := p.readOverlays(ctx, c, site, now.Edited, overwrite)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(site.Overlays, warewulf.Overlay.HasTemplates) {
		state, err := p.draft(nil)
		if err != nil {
			return err
		}
		var links map[string]string
		if includes, links = p.traceTemplates(site, state, overlays); len(links) > 0 {
			p.Edit, findings = site.WithLinks(links).Edit(now.State, now.Edited)
			p.KeepImages()
		}
	}
	p.Findings = slices.Insert(p.Findings, len(p.Missing), findings...) // after those of images
	includes = append(includes, p.shippedIncludes(site)...)
	if err := p.readIncluded(ctx, c, site, includes, now.Edited, overwrite); err != nil {
		return err
	}
	var known []string
	for _, f := range includes {
		known = append(known, site.IncludedFile(f.Path))
	}
	for _, f := range p.Findings {
		known = append(known, f.File)
	}
	p.Findings = append(p.Findings, site.Unused(known)...)
	return nil
}

// CheckNames notes the host names in the files of imported nodes that these may be unable to resolve.
func (p *Plan) CheckNames(ctx context.Context, after *overlay.Site, exchange namecheck.Exchange) error {
	var nodes []string
	for _, o := range p.Edit.Puts {
		if o.Node != nil {
			nodes = append(nodes, o.Node.Name)
		}
	}
	glob := func(ref fleet.ImageRef, pattern string) (names []string) {
		if dir := p.siteImage(ref).Path; dir != "" {
			names, _ = fs.Glob(rootpath.FS(dir), pattern) // the patterns are valid
		}
		return names
	}
	findings, err := namecheck.Check(ctx, after, glob, nodes, exchange)
	p.Findings = append(p.Findings, findings...)
	return err
}

// draft returns the configuration after the import, with some overlays, for rendering files in this process. An image
// that is still to be imported has a version that only names its kernel.
func (p *Plan) draft(overlays []fleet.Overlay) (state fleet.State, err error) {
	now := p.Target
	cluster, _ := now.State.Cluster()
	var holders []string
	for _, c := range cluster.Controllers {
		holders = append(holders, c.ID)
	}
	var commands []fleet.Command
	add := func(name string, v fleet.ImageVersion) {
		if _, ok := now.State.Image(name); !ok {
			commands = append(commands, fleet.AddImageVersion{Image: name, Version: v, Holders: holders})
		}
	}
	for _, image := range now.images {
		if v := image.CurrentVersion(); v.Number > 0 {
			add(image.Name, v)
		}
	}
	for _, image := range p.Images {
		blob := fleet.Blob{Digest: fleet.Digest{1}, Size: 1}
		add(image.Name, fleet.ImageVersion{
			Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Agent: blob.Digest,
			KernelRelease: warewulf.KernelRelease(image), Arch: runtime.GOARCH, Source: "draft", Imported: time.Now(),
		})
	}
	edit := WithoutImages(p.Edit, p.Missing)
	for at, o := range edit.Puts { // the draft has one version of each image
		if name, _, isPinned := strings.Cut(maps.Collect(o.Values())["image"], ":"); isPinned {
			edit.Puts[at] = o.Renamed(o.Ref().Name)
			_ = edit.Puts[at].Set("image", name) // it has the field
		}
	}
	edit.Puts, edit.Holders = append(edit.Puts, fleet.Put(overlays...).Puts...), holders
	if len(edit.Puts) > 0 {
		commands = append(commands, edit)
	}
	return applyToDraft(now.State, commands...)
}

func applyToDraft(state fleet.State, commands ...fleet.Command) (_ fleet.State, err error) {
	for _, c := range commands {
		if state, err = state.Apply(fleet.Entry{Command: c}, state.Revision()+1); err != nil {
			break
		}
	}
	return state, err
}

// SiteAfter returns what templates would read after the import. Files of images are those on the old server.
func (p *Plan) SiteAfter(ctx context.Context, c *api.Client) (*overlay.Site, error) {
	overlays, contents, err := p.overlaysAfter(ctx, c)
	if err != nil {
		return nil, err
	}
	s := &overlay.Site{
		HostKeySeed: []byte(rand.Text()), // the keys differ from Warewulf's with any seed
		Content:     func(d fleet.Digest) ([]byte, error) { return contents[d], nil },
		ImageFile:   p.imageFile,
	}
	if s.State, err = p.draft(overlays); err != nil {
		return nil, err
	}
	if p.warewulf == nil { // other systems have no templates
		return s, nil
	}
	if s.Secrets, err = p.secretsAfter(ctx, c); err != nil {
		return nil, err
	}
	return s, p.addOwnSecrets(ctx, c, s)
}

// imageFile returns a file of an image of the site, unless the site excludes it.
func (p *Plan) imageFile(ref fleet.ImageRef, name string) ([]byte, error) {
	if image := p.siteImage(ref); image.Path != "" && !isExcluded(image, strings.TrimPrefix(name, "/"), false) {
		return os.ReadFile(warewulf.ImageFile(image, name))
	}
	return nil, fs.ErrNotExist
}

// siteImage returns an image of the site, or the zero value.
func (p *Plan) siteImage(ref fleet.ImageRef) migrate.Image {
	for _, image := range p.siteImages {
		if image.Name == ref.Name {
			return image
		}
	}
	return migrate.Image{}
}

// ImageWarnings names the nodes of a site after the import whose images are not on the Warewulf server.
func ImageWarnings(after fleet.State, site *warewulf.Site) (warnings []string) {
	built, _ := site.Built() // without these there is no comparison
	nodes, resolve := map[string][]string{}, after.Resolver()
	for _, b := range built {
		n, _ := resolve(b.Name)
		isOnServer := func(image migrate.Image) bool { return image.Name == n.Image.Name && image.Path != "" }
		if n.Image.Name != "" && !slices.ContainsFunc(site.Images, isOnServer) {
			nodes[n.Image.Name] = append(nodes[n.Image.Name], n.Name)
		}
	}
	for _, image := range slices.Sorted(maps.Keys(nodes)) {
		warnings = append(warnings, fmt.Sprintf("%s: image %s is not on the Warewulf server, so the files that "+
			"templates read from it count as missing",
			fleet.NodeRange(nodes[image]), image))
	}
	return warnings
}

// overlaysAfter returns the overlays that the cluster has after the import, and the contents of their files.
func (p *Plan) overlaysAfter(ctx context.Context, c *api.Client) ([]fleet.Overlay, map[fleet.Digest][]byte, error) {
	present, err := c.Configuration(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	all, contents := map[string]fleet.Overlay{}, map[fleet.Digest][]byte{}
	for _, o := range p.Overlays {
		all[o.Name] = o.stored(contents)
	}
	for _, o := range present.Overlays {
		if _, replaced := all[o.Name]; replaced {
			continue
		}
		all[o.Name] = o
		for _, f := range o.Files {
			if f.Size == 0 || contents[f.Digest] != nil {
				continue
			}
			if contents[f.Digest], err = c.OverlayContent(ctx, o.Name, f); err != nil {
				return nil, nil, fmt.Errorf("overlay %s: %s: %w", o.Name, f.Path, err)
			}
		}
	}
	return slices.Collect(maps.Values(all)), contents, nil
}

// unknownSecret stands for the content of a secret that is not the file on the Warewulf server.
const unknownSecret = "# a secret of the cluster\n"

// secretsAfter returns the secret files that the cluster has after the import. No controller hands one out, but a dry
// run tells whether it is the file on the Warewulf server. Any other gets a content that makes its readers differ.
func (p *Plan) secretsAfter(ctx context.Context, c *api.Client) (map[string][]byte, error) {
	present, err := api.ListSecrets.Get(ctx, c)
	if err != nil {
		return nil, err
	}
	all := map[string][]byte{}
	for _, s := range present {
		all[s.Path] = []byte(unknownSecret)
		content, err := readSecretFile(p.warewulf.IncludedFile(s.Path))
		if err != nil {
			continue
		}
		same, err := isStored(ctx, c, s.Path, content)
		if err != nil {
			return nil, err
		}
		if same {
			all[s.Path] = content
		}
	}
	for _, s := range p.Secrets {
		if all[s.Path], err = readSecretFile(s.File); err != nil {
			return nil, fmt.Errorf("secret %s: %w", s.Path, err)
		}
	}
	return all, nil
}
