package fleet

import (
	"maps"
	"slices"
	"strings"
)

// merge applies over on top of s: see State.Resolve. Memory that s and over share is not modified.
func (s *Settings) merge(over *Settings) {
	s.takeZeros(over)
	override(&s.Cluster, over.Cluster)
	s.Interfaces = mergeNamed(s.Interfaces, over.Interfaces, func(i *Interface) string { return i.Name }, (*Interface).merge)
	override(&s.PrimaryNetwork, over.PrimaryNetwork)
	override(&s.Netboot, over.Netboot)
	override(&s.Image, over.Image)
	override(&s.KernelVersion, over.KernelVersion)
	s.KernelArgs = mergeLists(s.KernelArgs, over.KernelArgs)
	override(&s.Init, over.Init)
	override(&s.Root, over.Root)
	s.SystemOverlays = mergeLists(s.SystemOverlays, over.SystemOverlays)
	s.RuntimeOverlays = mergeLists(s.RuntimeOverlays, over.RuntimeOverlays)
	s.BMC.merge(&over.BMC)
	s.Tags = mergeMaps(s.Tags, over.Tags, laterText)
	s.Resources = mergeMaps(s.Resources, over.Resources, Resource.merge)
	s.Disks = mergeNamed(s.Disks, over.Disks, func(d *Disk) string { return d.Device }, (*Disk).merge)
	s.Filesystems = mergeNamed(s.Filesystems, over.Filesystems, func(f *Filesystem) string { return f.Device }, (*Filesystem).merge)
	override(&s.Rack, over.Rack)
	override(&s.SwitchPort, over.SwitchPort)
	override(&s.SeedAfterBoot, over.SeedAfterBoot)
	override(&s.UploadLimit, over.UploadLimit)
	override(&s.Group, over.Group)
	override(&s.Kexec, over.Kexec)
	override(&s.LegacySoftReboot, over.LegacySoftReboot)
	override(&s.Drain, over.Drain)
	override(&s.Undrain, over.Undrain)
	s.Hardware.merge(&over.Hardware)
	s.Checks = mergeMaps(s.Checks, over.Checks, laterText)
	override(&s.CheckTimeout, over.CheckTimeout)
	override(&s.Drift, over.Drift)
	override(&s.Arch, over.Arch)
	override(&s.OnFault, over.OnFault)
	override(&s.CheckInterval, over.CheckInterval)
	override(&s.Scratch, over.Scratch)
	override(&s.ScratchWipe, over.ScratchWipe)
	override(&s.Swap, over.Swap)
	override(&s.Cache, over.Cache)
	override(&s.CacheSize, over.CacheSize)
	s.RAID = mergeNamed(s.RAID, over.RAID, func(r *RAID) string { return r.Name }, (*RAID).merge)
	override(&s.PrefetchRAM, over.PrefetchRAM)
	override(&s.HostsFile, over.HostsFile)
	override(&s.SecureBoot, over.SecureBoot)
	override(&s.Attestation, over.Attestation)
	s.Groups = mergeLists(s.Groups, over.Groups)
	override(&s.ContainerStorage, over.ContainerStorage)
	override(&s.FullHostname, over.FullHostname)
	override(&s.Scheduler, over.Scheduler)
	s.After = mergeLists(s.After, over.After)
	override(&s.MaxDown, over.MaxDown)
	override(&s.RackMaxStarting, over.RackMaxStarting)
	override(&s.Repair, over.Repair)
	s.BurnIn = mergeMaps(s.BurnIn, over.BurnIn, laterText)
	override(&s.BurnInTimeout, over.BurnInTimeout)
	s.Firmware = mergeMaps(s.Firmware, over.Firmware, laterText)
	s.BIOS = mergeMaps(s.BIOS, over.BIOS, laterText)
	override(&s.OnMismatch, over.OnMismatch)
	s.normalizeZeros()
}

func (i *Interface) merge(over *Interface) {
	override(&i.MAC, over.MAC)
	override(&i.IP, over.IP)
	override(&i.Type, over.Type)
	override(&i.Device, over.Device)
	override(&i.Netmask, over.Netmask)
	override(&i.Gateway, over.Gateway)
	override(&i.IP6, over.IP6)
	override(&i.Prefix6, over.Prefix6)
	override(&i.Gateway6, over.Gateway6)
	override(&i.MTU, over.MTU)
	override(&i.OnBoot, over.OnBoot)
	i.Aliases = mergeLists(i.Aliases, over.Aliases)
	i.Tags = mergeMaps(i.Tags, over.Tags, laterText)
}

func (b *BMC) merge(over *BMC) {
	override(&b.Address, over.Address)
	override(&b.Netmask, over.Netmask)
	override(&b.Gateway, over.Gateway)
	override(&b.User, over.User)
	if len(over.Password) > 0 {
		b.Password = over.Password
	}
	override(&b.Port, over.Port)
	override(&b.Driver, over.Driver)
	override(&b.VLAN, over.VLAN)
	override(&b.Channel, over.Channel)
	override(&b.EscapeChar, over.EscapeChar)
	override(&b.Console, over.Console)
	override(&b.Certificate, over.Certificate)
	override(&b.Write, over.Write)
	override(&b.Template, over.Template)
	override(&b.System, over.System)
	b.Tags = mergeMaps(b.Tags, over.Tags, laterText)
}

func (d *Disk) merge(over *Disk) {
	override(&d.WipeTable, over.WipeTable)
	d.Partitions = mergeNamed(d.Partitions, over.Partitions, func(p *Partition) string { return p.Label }, (*Partition).merge)
}

func (p *Partition) merge(over *Partition) {
	override(&p.Number, over.Number)
	override(&p.SizeMiB, over.SizeMiB)
	override(&p.StartMiB, over.StartMiB)
	override(&p.TypeGUID, over.TypeGUID)
	override(&p.GUID, over.GUID)
	override(&p.WipePartitionEntry, over.WipePartitionEntry)
	override(&p.ShouldExist, over.ShouldExist)
	override(&p.Resize, over.Resize)
}

func (f *Filesystem) merge(over *Filesystem) {
	override(&f.Format, over.Format)
	override(&f.Path, over.Path)
	override(&f.Wipe, over.Wipe)
	override(&f.Label, over.Label)
	override(&f.UUID, over.UUID)
	f.Options = mergeLists(f.Options, over.Options)
	override(&f.MountOptions, over.MountOptions)
}

// override replaces a value by another one that is set.
func override[T comparable](value *T, over T) {
	var unset T
	if over != unset {
		*value = over
	}
}

// laterText merges two texts of a map with the same key.
func laterText(_, over string) string { return over }

func mergeLists(below, over []string) []string {
	switch {
	case len(over) == 0:
		return below
	case len(below) == 0:
		return over
	}
	return slices.Concat(below, over)
}

func mergeMaps[V any](below, over map[string]V, merge func(below, over V) V) map[string]V {
	switch {
	case len(over) == 0:
		return below
	case len(below) == 0:
		return over
	}
	all := maps.Clone(below)
	for key, v := range over {
		if was, ok := all[key]; ok {
			v = merge(was, v)
		}
		all[key] = v
	}
	return all
}

// mergeNamed merges lists of structs by name, and sorts the result by name if both lists have some.
func mergeNamed[T any](below, over []T, name func(*T) string, merge func(below, over *T)) []T {
	switch {
	case len(over) == 0:
		return below
	case len(below) == 0:
		return over
	}
	all := slices.Clone(below)
	for i := range over {
		at := slices.IndexFunc(all, func(t T) bool { return name(&t) == name(&over[i]) })
		if at < 0 {
			all = append(all, over[i])
			continue
		}
		merge(&all[at], &over[i])
	}
	slices.SortStableFunc(all, func(a, b T) int { return strings.Compare(name(&a), name(&b)) })
	return all
}

// removeNegated removes each "~word" from the lists that have them, and the words that it stands for. A "~word" that stands for an overlay
// which every node has stays.
func (s *Settings) removeNegated() {
	s.KernelArgs = withoutNegated(s.KernelArgs, nil)
	if len(s.Groups) > 0 && slices.Contains(s.Groups, "~"+s.Group) {
		s.Group = ""
	}
	s.Groups, s.After = withoutNegated(s.Groups, nil), withoutNegated(s.After, nil)
	s.SystemOverlays = withoutNegated(s.SystemOverlays, isDefaultOverlay)
	s.RuntimeOverlays = withoutNegated(s.RuntimeOverlays, isDefaultOverlay)
}

// withoutNegated returns words without each "~word" and the words that it stands for. It keeps a "~word" once if keep returns true for the word.
func withoutNegated(words []string, keep func(string) bool) []string {
	if !slices.ContainsFunc(words, isNegation) {
		return words
	}
	var left []string
	for _, w := range words {
		if isNegation(w) && keep != nil && keep(w[1:]) && !slices.Contains(left, w) || !isNegation(w) && !slices.Contains(words, "~"+w) {
			left = append(left, w)
		}
	}
	return left
}

func isNegation(word string) bool { return strings.HasPrefix(word, "~") }
