package config

import (
	"fmt"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// OverlayAttributes are the part of an overlay that a directory in git cannot hold:
//
//	comment: licences
//	on_change: systemctl reload flexlm
//	files:
//	  /etc/license.ww: {mode: "0400", owner: ansys, group: ansys}
//	  /scratch: {type: directory, mode: "1777"}
//	  /etc/motd: {type: absent}
type OverlayAttributes struct {
	Comment, OnChange string
	Warewulf          string // see fleet.Overlay
	Files             []FileAttributes
}

// FileAttributes are the attributes of one file, without its digest and size.
type FileAttributes struct {
	fleet.OverlayFile
	From     string   // the file with the content, if that is not at the file's own path
	Position Position // set by ParseOverlay
}

// ParseOverlay reads the attributes of an overlay. An empty file has none. The error is ParseErrors.
func ParseOverlay(f File) (OverlayAttributes, error) {
	p := &parser{files: []File{f}}
	var o OverlayAttributes
	for i, doc := range p.documents(f) {
		if i > 0 {
			p.addError(doc, "a second document; an overlay has one", "")
			break
		}
		p.readKeys(doc, []keyReader{
			{"comment", scalarInto(&o.Comment)},
			{"on_change", scalarInto(&o.OnChange)},
			{"warewulf", scalarInto(&o.Warewulf)},
			{"files", func(n *yaml.Node) error { o.Files = p.readFileAttributes(n); return nil }},
		})
	}
	if len(p.errors) > 0 {
		return OverlayAttributes{}, p.errors.sorted()
	}
	return o, nil
}

func (p *parser) readFileAttributes(n *yaml.Node) (all []FileAttributes) {
	if !p.wantMapping(n) {
		return nil
	}
	for key, value := range p.pairs(n, sameKey) {
		if err := fleet.CheckFilePath(key.Value); err != nil {
			p.addError(key, err.Error(), "")
		}
		f := FileAttributes{OverlayFile: fleet.OverlayFile{Path: key.Value}, Position: p.position(key)}
		leave := p.enter(key.Value)
		p.readKeys(value, []keyReader{
			{"type", parsedInto(&f.Type, "directory, link or absent", parseFileType)},
			{"mode", parsedInto(&f.Mode, `a mode such as "0644"`, ParseMode)},
			{"owner", scalarInto(&f.Owner)},
			{"group", scalarInto(&f.Group)},
			{"target", scalarInto(&f.Target)},
			{"from", scalarInto(&f.From)},
			{"implicit", parsedInto(&f.Implicit, "true or false", strconv.ParseBool)},
			{"xattrs", parsedInto(&f.Xattrs, "lines of NAME=0sBASE64", parseXattrs)},
		})
		leave()
		all = append(all, f)
	}
	return all
}

func parseFileType(s string) (fleet.FileType, error) {
	t := fleet.FileType(s)
	if t != fleet.TypeDirectory && t != fleet.TypeLink && t != fleet.TypeAbsent {
		return "", fmt.Errorf("type %.20q: want directory, link or absent; a regular file has no type", s)
	}
	return t, nil
}

func parseXattrs(s string) (string, error) {
	_, err := fleet.ParseXattrs(s)
	return s, err
}

// ParseMode reads the mode of a file of an overlay. It refuses 0000, which an overlay takes for the default mode.
func ParseMode(s string) (fleet.Permissions, error) {
	mode, err := fleet.ParsePermissions(s)
	if err == nil && mode == 0 {
		err = fmt.Errorf("%w permissions 0000: nodes would get the default, which everybody can read; use 0400",
			fleet.ErrInvalid)
	}
	return mode, err
}

// A keyReader reads the value of one key.
type keyReader struct {
	key  string
	read func(*yaml.Node) error
}

// readKeys reads a mapping that may have these keys.
func (p *parser) readKeys(n *yaml.Node, readers []keyReader) {
	if !p.wantMapping(n) {
		return
	}
	keys := make([]string, len(readers))
	for i, r := range readers {
		keys[i] = r.key
	}
	for key, value := range p.pairs(n, normalKey) {
		at := slices.Index(keys, normalKey(key.Value))
		if at < 0 {
			p.addError(key, "unknown key "+describe(key), phrase.Nearest(key.Value, keys))
			continue
		}
		if isNull(value) {
			continue
		}
		leave := p.enter(key.Value)
		if err := readers[at].read(value); err != nil {
			p.addError(value, err.Error(), "")
		}
		leave()
	}
}

func scalarInto(to *string) func(*yaml.Node) error {
	return parsedInto(to, "text", func(s string) (string, error) { return s, nil })
}

// parsedInto parses a scalar as it is written, so that 0400 is not taken for a number.
func parsedInto[T any](to *T, want string, parse func(string) (T, error)) func(*yaml.Node) error {
	return func(n *yaml.Node) (err error) {
		if n.Kind != yaml.ScalarNode {
			return mismatch(n, want)
		}
		*to, err = parse(n.Value)
		return err
	}
}

// EncodeOverlay returns what ParseOverlay reads. It leaves out files that have nothing but a path.
func EncodeOverlay(o OverlayAttributes) []byte {
	e := &encoder{}
	text := func(key, value string) {
		if value != "" {
			e.line(key + ": " + quote(value))
		}
	}
	e.line("# The files of this overlay are in rootfs. Unless they are listed here, they belong to root")
	e.line("# and have the mode 0644, or 0755 if they are executable. Only root can read a new")
	e.line("# template that reads a secret.")
	text("comment", o.Comment)
	text("on_change", o.OnChange)
	text("warewulf", o.Warewulf)
	e.below("files:", func() {
		for _, f := range o.Files {
			e.below(quote(f.Path)+":", func() {
				text("type", string(f.Type))
				if f.Mode != 0 {
					text("mode", f.Mode.String())
				}
				text("owner", f.Owner)
				text("group", f.Group)
				text("target", f.Target)
				text("from", f.From)
				if f.Implicit {
					e.line("implicit: true")
				}
				text("xattrs", f.Xattrs)
			})
		}
	})
	return e.Bytes()
}
