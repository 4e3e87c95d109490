package overlay

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/slurm"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// This file gives templates the files of Slurm, which package slurm writes, and checks that nodes can use them.

// slurmVersion returns the overlay version for package slurm. Templates of version 1 use SlurmOfVersion1; one of a site
// that calls another method gets the result of version 2.
func (s *Site) slurmVersion() int { return max(2, s.State.OverlayVersion()) }

// slurmNode returns what Slurm's files say about the node. Faults are left to SlurmConf: a site with a template of its
// own for slurm.conf may use the tag in another way.
func (d *root) slurmNode() slurm.Node {
	version := d.site.slurmVersion()
	n, _, _ := slurm.InputOf(d.reads(inSlurmNode).resolved.Settings, version).Parse(version)
	return n
}

// SlurmGres returns the names of the node's generic resources, such as gpu.
func (d *root) SlurmGres() []string { return d.slurmNode().Gres }

// SlurmGresConf returns gres.conf; "" if the node has no GPUs, or before overlay version 3.
func (d *root) SlurmGresConf() string { return d.slurmNode().GresConf }

// SlurmConf returns slurm.conf; "" if no node has the tag slurm.
func (d *root) SlurmConf() (string, error) {
	settings, faults := d.slurmSettings()
	if faults != nil {
		return "", faults.Err()
	}
	d.reads(inNodes)
	nodes, leftOut := slurm.BuildNodes(d.site.slurmInputs(), settings, d.site.slurmVersion())
	switch {
	case nodes.Lines == "" && leftOut != nil:
		return "", leftOut[0]
	case nodes.Lines == "":
		return "", nil
	}
	for _, err := range leftOut {
		d.refuse(err.Error())
	}
	if !d.site.partial {
		for _, text := range slurm.EmptyPartitions(settings, nodes) {
			d.warn(text)
		}
	}
	controller := ""
	if all := d.Controllers(); len(all) > 0 {
		controller = all[0].ID
	}
	if d.site.hasIPv6Hosts() {
		settings = settings.WithIPv6()
	}
	return slurm.Build(settings, nodes, controller, d.site.slurmVersion()), nil
}

// hasIPv6Hosts reports whether a controller or a node is known by an IPv6 address. It depends on inNodes.
func (s *Site) hasIPv6Hosts() bool {
	if slices.ContainsFunc(s.cluster.Controllers, func(c fleet.Controller) bool { return c.Address.Is6() }) {
		return true
	}
	for n := range s.State.Nodes() { // no profile has an address
		if slices.ContainsFunc(n.Interfaces, func(i fleet.Interface) bool { return s.State.AddressOf(i).Is6() }) {
			return true
		}
	}
	return false
}

func (d *root) slurmSettings() (slurm.Settings, tagvalue.Faults) {
	settings, faults := slurm.ParseSettings(d.reads(inSlurm).resolved.Resources["slurm"], fleet.OverlayVersion)
	for _, text := range settings.Warnings {
		d.warn(text)
	}
	return settings, faults
}

// slurmOfVersion1 is what the template of slurm.conf reads at overlay version 1. Nothing in it is checked.
type slurmOfVersion1 struct {
	Lines      string
	GresTypes  []string
	Partitions map[string]string
	Resource   any
}

// SlurmOfVersion1 returns the tags of all nodes and the resource slurm.
func (d *root) SlurmOfVersion1() slurmOfVersion1 {
	d.slurmSettings() // for its warnings
	d.reads(inNodes)
	resource := d.reads(inSlurm).resolved.Resources["slurm"]
	nodes := slurm.BuildNodesOfVersion1(d.site.slurmInputs())
	return slurmOfVersion1{nodes.Lines, nodes.GresTypes, nodes.Partitions, resource.Value()}
}

// slurmInputs yields the names of all nodes, and what Slurm's files read of them.
func (s *Site) slurmInputs() iter.Seq2[string, slurm.Input] {
	return func(yield func(string, slurm.Input) bool) {
		version := s.slurmVersion()
		for n := range s.State.ResolveAll() {
			if !yield(n.Name, slurm.InputOf(n.Settings, version)) {
				return
			}
		}
	}
}

const slurmConfFile = "/etc/slurm/slurm.conf"

// checkSlurmUsers warns of the users that a node's slurm.conf names and its /etc/passwd lacks. Debian's packages create
// the user slurm, but those of EPEL and SchedMD do not. The error is a *MissingFile.
func (r *Renderer) checkSlurmUsers(of *root, all map[string]fleet.NodeFile) (found []Failure, err error) {
	conf, exists := all[slurmConfFile]
	if !exists || of.image.IsZero() {
		return nil, nil
	}
	if conf.Content == nil && !conf.Digest.IsZero() {
		conf.Content, err = r.site.Content(conf.Digest)
	}
	var users map[string]uint32
	var source string
	if err == nil {
		users, source, err = r.accounts(of, all, usersFile)
	}
	f := Failure{Overlay: conf.Overlay, Path: slurmConfFile, Level: Warning}
	if errors.As(err, new(*MissingFile)) {
		return nil, err
	} else if err != nil {
		f.Reason, f.Unavailable = fmt.Sprintf("%s: its users cannot be checked: %v", slurmConfFile, err), true
		return []Failure{f}, nil
	}
	for _, user := range slurm.Users(conf.Content) {
		if _, known := users[user]; !known && user != "root" {
			f.Reason = fmt.Sprintf("slurmd does not start without the user %s of slurm.conf, which %s of %s lacks; "+
				"unless a directory service has it, add it with the uid that it has on the host of slurmctld, "+
				"in the image: useradd --system --uid UID %[1]s", user, usersFile, source)
			found = append(found, f)
		}
	}
	return found, nil
}
