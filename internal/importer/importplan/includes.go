package importplan

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// A Secret is a file that templates of the site include.
type Secret struct {
	Path string `json:"path"`
	File string `json:"file"` // on this machine
}

// An include is a file of the Warewulf server that a template of the site or of Samara reads.
type include struct {
	template string
	overlay.Include
	node string // see overlay.Read
}

// traceTemplates renders the templates of the site for its nodes in a state. It returns the files that they include,
// and the targets of the links that they read.
func (p *Plan) traceTemplates(site *warewulf.Site, state fleet.State, overlays []Overlay) (
	includes []include, links map[string]string,
) {
	links = map[string]string{}
	for _, o := range overlays {
		root, contents := overlaydir.Root(o.Path), map[fleet.Digest][]byte{}
		computes := map[string]int{} // the templates that compute a name, and the line
		for _, f := range o.Change.Files {
			if !f.IsTemplate() {
				continue
			}
			for _, found := range overlay.Includes(string(f.Content)) { // also in branches that no node takes
				if found.Path == "" {
					computes[f.Path] = found.Line
				} else {
					includes = append(includes, include{template: root + f.Path, Include: found})
				}
			}
			for _, changed := range changedValues {
				if at := changed.use.FindIndex(f.Content); at != nil {
					p.note(migrate.Changed, root+f.Path, 1+bytes.Count(f.Content[:at[0]], []byte("\n")), changed.text)
				}
			}
			if f.Path != "/etc/hosts.ww" && usesBuildHost.Match(f.Content) {
				p.note(migrate.Changed, root+f.Path, 0, ".BuildHost is the name of a controller; "+
					"where the old server is meant, write its name")
			}
		}
		s := &overlay.Site{State: state, Content: func(d fleet.Digest) ([]byte, error) { return contents[d], nil }}
		overlay.TraceReads(s, o.stored(contents), func(r overlay.Read) ([]byte, bool) {
			switch r.Kind {
			case overlay.ReadFile:
				found := overlay.Include{Path: r.Path, Line: computes[r.Template]}
				includes = append(includes, include{root + r.Template, found, r.Node})
				content, err := readSecretFile(site.IncludedFile(r.Path))
				return content, err == nil
			case overlay.ReadLink:
				target, ok := site.LinkTarget(r.Path)
				if ok {
					links[r.Path] = target
				}
				return []byte(target), ok
			}
			p.note(migrate.Changed, root+r.Template, 0, changedReads[r.Kind])
			return nil, false
		})
		for _, name := range slices.Sorted(maps.Keys(computes)) {
			p.note(migrate.Changed, root+name, computes[name], "it computes the names of files to include; "+
				"only those that it includes for today's nodes become secrets")
		}
	}
	return includes, links
}

// changedReads are the findings for what rendering shows to be different here.
var changedReads = map[overlay.ReadKind]string{
	overlay.ReadServer: ".Ipaddr is the address of a controller; where the old server is meant, write its address",
	overlay.ReadCIDR:   ".IpCIDR is the address of a controller; where the old server is meant, write its address",
	overlay.ReadServer6: ".Ipaddr6 is the address of a controller, or empty; " +
		"where the old server is meant, write its address",
	overlay.ReadPreamble: "text before the first call of file is dropped, as in Warewulf 4.7; " +
		"4.6 puts it into the first file, so move it below the call",
}

// changedValues are the findings for uses of values that have another form here.
var changedValues = [...]struct {
	use  *regexp.Regexp
	text string
}{
	{
		regexp.MustCompile(`\b(eq|ne) [^{}"]*\.(OnBoot|Primary|Write)(\.Get)?\)* +"(?i:yes|no|0|1)"`),
		`booleans are true or false here, however nodes.conf spells them; compare with "true" or "false"`,
	},
	{
		regexp.MustCompile(`\bto\w*Json +[$\w.]*` + nodePart + `[ )}]|` + nodePart + ` *\| *to\w*Json`),
		"JSON of nodes and their parts has other keys here, such as Ipaddr for ipaddr; build it with dict",
	},
	{regexp.MustCompile(`{{[^{}]*\.Ipxe\b`), ".Ipxe does not name the node's iPXE template, since there is none here"},
	{regexp.MustCompile(`{{[^{}]*\.Comment\b`), ".Comment is the node's own; nodes do not inherit that of a profile"},
}

// nodePart matches the values of a template that are, or consist of, structs.
const nodePart = `\.(AllNodes|ThisNode|NetDevs(\.\w+)?|Ipmi|Kernel|Disks|FileSystems)`

// usesBuildHost matches a line of a template that writes .BuildHost, and is no comment.
var usesBuildHost = regexp.MustCompile(`(?m)^(?:[^#;<\n].*)?{{-? *\$?\.BuildHost`)

// shippedIncludes returns the files that Samara's overlays read in the place of Warewulf's.
func (p *Plan) shippedIncludes(site *warewulf.Site) (all []include) {
	for _, name := range p.shippedOverlays(site) {
		for _, f := range overlay.Shipped(1)[name].Files { // the templates of version 1 name the secrets that they read
			content, err := overlay.ShippedContent(1, name, f.Path)
			if err != nil || !f.IsTemplate() || f.Path == "/etc/shadow.ww" { // Warewulf does not copy passwords
				continue
			}
			for _, found := range overlay.Includes(string(content)) {
				if found.Path != "" {
					all = append(all, include{template: "overlay " + name, Include: found})
				}
			}
		}
	}
	return all
}

// listedOverlays returns the overlays in the lists of imported nodes and profiles.
func (p *Plan) listedOverlays() map[string]bool {
	names := map[string]bool{}
	for _, o := range p.Edit.Puts {
		for field, list := range o.Values() {
			if field == "system_overlays" || field == "runtime_overlays" {
				for name := range strings.FieldsSeq(list) {
					names[name] = true
				}
			}
		}
	}
	return names
}

// shippedOverlays returns the listed overlays that come with Samara, and that the site does not replace.
func (p *Plan) shippedOverlays(site *warewulf.Site) []string {
	names := p.listedOverlays()
	for _, o := range site.Overlays {
		delete(names, o.Name)
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(names)), func(name string) bool {
		return !slices.Contains(fleet.AllShippedOverlays(), name)
	})
}

// readIncluded adds the files that templates include to the secrets. It replaces a secret that the last import stored,
// and keeps one that somebody has set here.
func (p *Plan) readIncluded(ctx context.Context, c *api.Client, site *warewulf.Site, all []include,
	edited migrate.Edited, overwrite bool,
) error {
	if len(all) == 0 {
		return nil
	}
	secrets, err := api.ListSecrets.Get(ctx, c)
	if err != nil {
		return err
	}
	stored := map[string]fleet.Revision{}
	for _, s := range secrets {
		stored[s.Path] = s.Revision
	}
	if all, err = p.takeOwnFiles(ctx, c, all, stored, overwrite); err != nil {
		return err
	}
	total, seen := len(secrets), map[string]bool{}
	for _, f := range all {
		if seen[f.Path] {
			continue
		}
		seen[f.Path] = true
		from := site.IncludedFile(f.Path)
		revision, exists := stored[f.Path]
		switch content, err := readSecretFile(from); {
		case exists && !overwrite && err != nil: // the cluster's own copy serves
		case exists && !overwrite:
			same, err := isStored(ctx, c, f.Path, content)
			switch {
			case err != nil:
				return err
			case same:
			case p.Target.imports[revision]:
				p.Secrets = append(p.Secrets, Secret{f.Path, from})
			default:
				p.note(migrate.Kept, f.template, f.Line, "secret "+f.Path+" has another content in Warewulf")
			}
		case edited[fleet.Ref{Kind: fleet.ObjectSecret, Name: f.Path}][""]:
			p.note(migrate.Kept, f.template, f.Line, "secret "+f.Path+" was deleted")
		case err == nil:
			p.Secrets = append(p.Secrets, Secret{f.Path, from})
			if !exists {
				total++
			}
			if total > fleet.MaxSecretFiles {
				return fmt.Errorf("%s: with %s, the cluster would have more than %d shared secrets, so nothing was "+
					"changed; a file becomes the secret of one node only if no other includes it and its path has "+
					"the node's name, so name such files by .Id", f.template, f.Path, fleet.MaxSecretFiles)
			}
			if err := fleet.CheckFilePath(f.Path); err != nil {
				return fmt.Errorf("%s: it includes a file with an %w", f.template, err)
			}
		default:
			p.noteUnread(f, err, f.Path, "")
		}
	}
	return nil
}

// isStored reports whether a shared secret has a content. For a viewer it never has.
func isStored(ctx context.Context, c *api.Client, path string, content []byte) (bool, error) {
	secret := api.SecretContent{Path: path, Content: content}
	plan, err := api.SetSecret.Send(ctx, c, secret, api.ChangeOptions{DryRun: true})
	if err != nil && !errors.Is(err, fleet.ErrInvalid) { // a content that the cluster refuses is not the present one
		return false, fmt.Errorf("secret %s: %w", path, err)
	}
	return err == nil && len(plan.Changed) == 0, nil
}

// noteUnread notes why an included file does not become the secret with a path. flags end the command that stores it.
func (p *Plan) noteUnread(f include, err error, path, flags string) {
	switch {
	case errors.Is(err, errTooLarge):
		p.note(migrate.NotTaken, f.template, f.Line, fmt.Sprintf("it includes %s: %v; "+
			"put that file into the image or an overlay", f.Path, err))
	case p.warewulf.IsPartial() || !errors.Is(err, fs.ErrNotExist): // else the template gets an empty text there, too
		p.note(migrate.NotTaken, f.template, f.Line, fmt.Sprintf("it includes %s: %v; "+
			"with a copy: samara secret set %s FILE%s", f.Path, err, phrase.ShellPath(path), flags))
	}
}

var errTooLarge = errors.New("too large")

// readSecretFile returns the content of a file, or why it cannot be stored as a secret.
func readSecretFile(name string) ([]byte, error) {
	if name == "" {
		return nil, errors.New("the disk of the Warewulf server is not here")
	}
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, errors.New("not a file")
	case info.Size() > fleet.MaxSecretFile:
		return nil, fmt.Errorf("%w: it has %d KiB, at most %d in a secret",
			errTooLarge, info.Size()>>10, fleet.MaxSecretFile>>10)
	}
	return os.ReadFile(name)
}
