package overlay

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// A Read is something of the Warewulf server that a template reads.
type Read struct {
	Template string // its path in the overlay
	Kind     ReadKind
	Path     string // on the server; only for ReadFile and ReadLink
	Node     string // that reads it, if it is a file with that name in its path
}

// A ReadKind is what a Read is for.
type ReadKind int

// The kinds of reads.
const (
	ReadFile     ReadKind = iota // the content of a file, which must become a secret
	ReadLink                     // the target of a link, which must be in WarewulfResource
	ReadServer                   // the address of the server, for which the template gets that of a controller
	ReadCIDR                     // the same with the length of its prefix
	ReadServer6                  // the IPv6 address of the server, for which the template gets that of a controller
	ReadPreamble                 // no read: text before the first call of file, which 4.6 keeps and Samara drops
)

// readWords are the names without which a template makes no Read.
var readWords = [...]string{"Include", "Secret", "ImportLink", "readlink", ".Ipaddr", ".IpCIDR", "file"}

// TraceReads renders the templates of o in this process, for all nodes of s that have an overlay of its name, and calls
// read once for each Read that s cannot answer. read returns the content of the file or the target of the link, and
// whether it exists. Unlike Includes, this finds names that templates compute.
//
// s needs only State and Content, and o need not be in that state. A template that fails makes no further reads.
func TraceReads(s *Site, o fleet.Overlay, read func(Read) (content []byte, ok bool)) {
	type answer struct {
		content []byte
		ok      bool
	}
	once := memoize(func(r Read) (a answer) {
		a.content, a.ok = read(r)
		return a
	})
	traced := *s
	traced.read = func(r Read) ([]byte, bool) {
		a := once(r)
		return a.content, a.ok
	}
	if traced.ImageFile == nil {
		traced.ImageFile = func(fleet.ImageRef, string) ([]byte, error) { return nil, fs.ErrNotExist }
	}
	templates := slices.DeleteFunc(slices.Clone(o.Files), func(f fleet.OverlayFile) bool {
		return !s.mentions(f, readWords[:])
	})
	r := NewRenderer()
	r.SetSite(&traced)
	for _, node := range NodesUsing(s.State, []string{o.Name}) {
		_, of, _ := r.root(node, fleet.ImageRef{}) // the node exists
		for _, f := range templates {
			r.template(layers{Overlay: o}, f, of)
		}
	}
}

// trace asks the caller of TraceReads, if there is one.
func (d *root) trace(kind ReadKind, path string) ([]byte, bool) {
	if d.site.read == nil {
		return nil, false
	}
	r := Read{Template: d.source, Kind: kind, Path: path}
	if kind == ReadFile && StoredSecretPath(d.node.id, path) != path {
		r.Node = d.reads(inName).id // other nodes that read the same file must be traced, too
	}
	return d.site.read(r)
}

// linkOverlays can have faults only in interfaces. Their files differ for each node, so parsing the interfaces is much
// faster than rendering them.
var linkOverlays = [...]string{
	"NetworkManager", "systemd.networkd", "netplan", "ifcfg", "ifupdown", "wicked", "udev.netname", "systemd.netname",
}

// ShippedFaults returns, by node, a setting for which a template that comes with Samara fails. It renders in this
// process, without secrets and images, and skips the overlays in except.
func ShippedFaults(state fleet.State, nodes, except []string) map[string]tagvalue.Fault {
	r := NewRenderer()
	r.SetSite(&Site{
		State:     state,
		ImageFile: func(fleet.ImageRef, string) ([]byte, error) { return nil, fs.ErrNotExist },
	})
	faults := map[string]tagvalue.Fault{}
	for _, node := range nodes {
		n, of, err := r.root(node, fleet.ImageRef{})
		if err != nil {
			continue
		}
		of.checking = true
		for _, name := range Names(n) {
			if of.overlay = name; slices.Contains(linkOverlays[:], name) {
				if _, err := of.checkedLinks(); err == nil {
					continue
				}
			}
			o, _ := r.overlay(name)
			for _, f := range o.templates {
				if _, found := faults[node]; found || !o.shipped[f.Path] || slices.Contains(except, name) {
					continue
				}
				if fault, ok := errors.AsType[tagvalue.Fault](r.template(o, f, of).err); ok {
					faults[node] = fault
				}
			}
		}
	}
	return faults
}
