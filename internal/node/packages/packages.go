// Package packages finds out which version of a package nodes run now, and which they would run after a reboot. It
// reads the package lists of their images, so it does not see what was installed on a running node.
package packages

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/image/pkgdb"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/pending"
)

// The values of Installation.Verdict.
const (
	Installed = "installed" // no minimum was given
	OK        = "ok"        // it is the minimum, or newer
	Older     = "older"
	Absent    = "absent"    // the image does not have the package
	Unchecked = "unchecked" // nothing is known, so the node never counts as patched
)

// A Survey is the answer about some packages. Its lists of nodes cover the packages that have a minimum.
type Survey struct {
	Packages  []Package `json:"packages"`
	OlderNow  []string  `json:"older_now"`
	OlderNext []string  `json:"older_next"` // after a reboot
	Unchecked []string  `json:"unchecked"`  // now, or after a reboot
	Warnings  []string  `json:"warnings,omitempty"`
}

// A Package has the versions of one package on the nodes.
type Package struct {
	Name    string  `json:"name"`
	Minimum string  `json:"minimum,omitempty"`
	Groups  []Group `json:"groups"` // by their first nodes
}

// A Group has the nodes that run the same image version and kernel, and boot the same ones next.
type Group struct {
	Nodes []string     `json:"nodes"`
	Now   Installation `json:"now"`
	Next  Installation `json:"next"`
}

// An Installation is what one boot has of a package.
type Installation struct {
	Verdict string         `json:"verdict"` // installed, ok, older, absent or unchecked
	Version string         `json:"version,omitempty"`
	Image   fleet.ImageRef `json:"image,omitzero"`
	Note    string         `json:"note,omitempty"` // why it is unchecked, or which kernel counts
}

// A Cluster is what a survey looks at.
type Cluster struct {
	State   fleet.State
	Now     time.Time
	Present func(node string) fleet.Boot
	Ran     fleet.LastImages
	List    func(root fleet.Digest) ([]pkgdb.Package, error) // fleet.ErrNotFound if this controller lacks the root
}

// A system is the software of one boot.
type system struct {
	image   fleet.ImageRef
	kernel  string // its release; "" if that is not known
	unknown string // why its packages are not known
}

// contents are the packages of an image version.
type contents struct {
	packages      []pkgdb.Package
	defaultKernel string
	err           error
}

// Survey answers for packages, separated by commas, and resolved nodes. Each package is a name, or a name with its
// minimum as package managers print them. The error wraps fleet.ErrInvalid.
func (c Cluster) Survey(packages, minimum string, nodes iter.Seq[fleet.Node]) (Survey, error) {
	groups, images := map[[2]system][]string{}, map[fleet.ImageRef]contents{}
	for n := range nodes {
		boots := [2]system{c.running(n), c.next(n)}
		groups[boots] = append(groups[boots], n.Name)
	}
	for boots, names := range groups {
		slices.SortFunc(names, hostlist.Compare)
		for _, s := range boots {
			if s.unknown == "" {
				memo.Get(images, s.image, func() contents { return c.read(s.image) })
			}
		}
	}
	questions, warnings, err := parseQuestions(packages, minimum, images)
	if err != nil {
		return Survey{}, err
	}
	order := slices.SortedFunc(maps.Keys(groups), func(a, b [2]system) int {
		return hostlist.Compare(groups[a][0], groups[b][0])
	})
	s := Survey{Warnings: warnings}
	for _, q := range questions {
		p := Package{Name: q.name, Minimum: q.minimum, Groups: []Group{}}
		for _, boots := range order {
			now, next := q.answer(boots[0], images[boots[0].image]), q.answer(boots[1], images[boots[1].image])
			p.Groups = append(p.Groups, Group{groups[boots], now, next})
		}
		s.Packages = append(s.Packages, p)
	}
	s.OlderNow = s.nodes(func(g Group) bool { return g.Now.Verdict == Older })
	s.OlderNext = s.nodes(func(g Group) bool { return g.Next.Verdict == Older })
	s.Unchecked = s.nodes(func(g Group) bool { return g.Now.Verdict == Unchecked || g.Next.Verdict == Unchecked })
	return s, nil
}

// nodes returns the nodes of the groups that match, for any package with a minimum.
func (s Survey) nodes(matches func(Group) bool) []string {
	names := []string{}
	for _, p := range s.Packages {
		for _, g := range p.Groups {
			if p.Minimum != "" && matches(g) {
				names = append(names, g.Nodes...)
			}
		}
	}
	slices.SortFunc(names, hostlist.Compare)
	return slices.Compact(names)
}

// running returns the system that a node runs or is booting.
func (c Cluster) running(n fleet.Node) system {
	b := c.Present(n.Name)
	ref := nodestate.Running(b, c.Now)
	_, v, err := c.State.ImageVersion(ref)
	// An image that is deleted and imported again has its first numbers again.
	importedSinceBoot := len(b.Phases) > 0 && v.Imported.Before(c.Now) &&
		v.Imported.Sub(b.Phases[len(b.Phases)-1].At) > fleet.MaxClockSkew
	switch {
	case ref.IsZero() && !c.State.Netboots(n):
		return c.next(n)
	case b.Node == "":
		return system{unknown: "never seen"}
	case ref.IsZero():
		return system{unknown: "off, or not reporting"}
	case b.Unconfirmed:
		return system{unknown: "this controller is cut off"}
	case err != nil || importedSinceBoot:
		return system{image: ref, unknown: "the version was deleted"}
	}
	return system{image: ref, kernel: pending.RunningKernel(b, v)}
}

// next returns the system that a node boots next.
func (c Cluster) next(n fleet.Node) system {
	image, v, err := c.State.BootVersion(c.State.WithArchOf(n, c.Ran.Of(n.Name)))
	switch {
	case n.BootsLocally():
		return system{unknown: "boots its own disk"}
	case !c.State.Netboots(n):
		return system{unknown: "boots from another server"}
	case err != nil:
		return system{unknown: "has no image or kernel to boot"}
	}
	return system{image: fleet.ImageRef{Name: image, Version: v.Number}, kernel: v.KernelRelease}
}

// read returns the contents of a version that exists.
func (c Cluster) read(ref fleet.ImageRef) contents {
	_, v, _ := c.State.ImageVersion(ref)
	all, err := c.List(v.Root.Digest)
	if errors.Is(err, fleet.ErrNotFound) {
		err = errors.New("this controller lacks the image")
	} else if err != nil {
		err = fmt.Errorf("no package list: %w", err)
	}
	return contents{all, v.KernelRelease, err}
}

// answer returns what a system has of the package. Of several versions, as for two architectures, the oldest counts.
func (q question) answer(s system, c contents) Installation {
	unchecked := func(why string) Installation { return Installation{Verdict: Unchecked, Image: s.image, Note: why} }
	found := filter(c.packages, func(p pkgdb.Package) bool { return p.Name == q.name })
	i, isKernel := Installation{Verdict: Absent, Image: s.image}, kernelName.MatchString(q.name)
	switch {
	case s.unknown != "":
		return unchecked(s.unknown)
	case c.err != nil:
		return unchecked(c.err.Error())
	case isKernel && s.kernel == "":
		return unchecked("the running kernel is not known")
	case isKernel:
		i.Note = "kernel " + s.kernel
		if found = c.ofKernel(s.kernel, found); len(found) == 0 {
			return unchecked("no package has the " + i.Note)
		}
	case len(found) == 0:
		return i
	}
	if at := slices.IndexFunc(found, func(p pkgdb.Package) bool { return p.State != "" }); at >= 0 {
		return unchecked("the package is " + found[at].State)
	}
	oldest := slices.MinFunc(found, pkgdb.CompareVersions)
	i.Version = oldest.Version
	if isKernel && isKernelRelease(q.minimum, s.kernel, oldest) {
		oldest = pkgdb.Package{Manager: pkgdb.RPM, Version: s.kernel}
	}
	switch {
	case q.minimum == "":
		i.Verdict = Installed
	case oldest.IsOlderThan(q.minimum):
		i.Verdict = Older
	default:
		i.Verdict = OK
	}
	return i
}

func filter(all []pkgdb.Package, keep func(pkgdb.Package) bool) (kept []pkgdb.Package) {
	for _, p := range all {
		if keep(p) {
			kept = append(kept, p)
		}
	}
	return kept
}
