package overlay

import (
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/accounts"
	"github.com/samara-hpc/samara/internal/config/mounts"
	"github.com/samara-hpc/samara/internal/config/nodetime"
	"github.com/samara-hpc/samara/internal/config/slurm"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// This file gives templates the settings that have types: mounts, users, time and MIG. The packages that parse
// them also serve internal/change/rules. A fault fails the template, unless one of overlay version 1 calls the method.

// OverlayVersion returns the overlay version of the cluster. It is no input, since it is a part of templateID.
func (d *root) OverlayVersion() int { return d.site.State.OverlayVersion() }

// failAfterVersion1 returns the first fault, but not at overlay version 1, where a node keeps the files that it has.
func (d *root) failAfterVersion1(faults tagvalue.Faults) error {
	if d.OverlayVersion() == 1 {
		return nil
	}
	return faults.Err()
}

// Fstab returns /etc/fstab with the filesystems and the resource fstab; "" if there are no mounts.
func (d *root) Fstab() (string, error) {
	listed, faults := mounts.Parse(d.resource("fstab"), fleet.OverlayVersion)
	if faults != nil {
		return "", faults.Err()
	}
	for _, m := range listed {
		if reason := m.IPv6Fault(); reason != "" {
			d.refuse("resources.fstab: " + reason)
		}
	}
	fstab, warnings := mounts.Build(append(mounts.Local(d.reads(inDisks).resolved.Filesystems), listed...))
	for _, text := range warnings {
		d.warn(text)
	}
	return fstab, nil
}

// MountUnits returns the filesystems that get a mount unit.
func (d *root) MountUnits() ([]mounts.Unit, error) { return d.units(false) }

// SwapUnits returns the filesystems that get a swap unit.
func (d *root) SwapUnits() ([]mounts.Unit, error) { return d.units(true) }

func (d *root) units(swap bool) ([]mounts.Unit, error) {
	units, faults := mounts.Units(d.reads(inDisks).resolved.Filesystems, swap, fleet.OverlayVersion)
	return units, faults.Err()
}

// TimeZone returns the zone of the tag localtime, or "". It notes if the node's image lacks the zone.
func (d *root) TimeZone() (string, error) {
	zone, faults := nodetime.Zone(d.reads(inTags).Tags)
	if zone == "" {
		return "", d.failAfterVersion1(faults)
	}
	if content, err := d.imageFile(nodetime.ZoneDir + zone); err != nil || len(content) > 0 || d.image.IsZero() {
		return zone, err
	}
	if zone == "UTC" || zone == "Etc/UTC" { // which is what a node without the file has
		return zone, nil
	}
	table, err := d.imageFile(nodetime.ZoneDir + "zone.tab")
	lacks := fmt.Sprintf("tags.localtime: the image %s lacks the time zone %s, so nodes have UTC", d.image.Name, zone)
	if len(table) == 0 {
		d.warn(lacks + "; install tzdata in the image (in SUSE: timezone)")
	} else {
		d.refuse(lacks + "; choose a zone that it has, or update tzdata in the image (old names are in tzdata-legacy)")
	}
	return zone, err
}

// MigProfiles returns the MIG profiles of each GPU, or one list for all GPUs.
func (d *root) MigProfiles() ([]string, error) {
	profiles, faults := slurm.MIGProfiles(d.reads(inTags).Tags, fleet.OverlayVersion)
	return profiles, faults.Err()
}

// LocalUsers returns the users of the resource localusers, the first of each name. No rule checks them for cloud-init,
// since it depends on the image whether anything reads them.
func (d *root) LocalUsers() ([]accounts.User, error) {
	users, faults := accounts.ParseUsers(d.resource("localusers"), d.OverlayVersion())
	if faults != nil && d.OverlayVersion() == 1 {
		d.refuse(faults[0].Error())
		return nil, nil
	}
	return accounts.FirstOfEachName(users), faults.Err()
}

// Passwd returns /etc/passwd with the users of the image and of the site, and notes the conflicts between the two.
func (d *root) Passwd() (string, error) {
	merged, err := d.accounts()
	if err != nil {
		return "", err
	}
	for _, c := range merged.Conflicts {
		if c.Unsafe {
			d.refuse(c.Text)
		} else {
			d.warn(c.Text)
		}
	}
	open, faults := accounts.PasswordlessRoot(d.reads(inTags).Tags)
	if open {
		return accounts.WithoutRootPassword(merged.Passwd), nil
	}
	return merged.Passwd, d.failAfterVersion1(faults)
}

// Groups returns /etc/group with the groups of the image and of the site.
func (d *root) Groups() (string, error) {
	merged, err := d.accounts()
	return merged.Group, err
}

// Shadow returns /etc/shadow with an entry for each user of Passwd.
func (d *root) Shadow() (string, error) {
	merged, err := d.accounts()
	return merged.Shadow, err
}

// GShadow returns /etc/gshadow with an entry for each of Groups; "" if the image has no such file.
func (d *root) GShadow() (string, error) {
	merged, err := d.accounts()
	return merged.GShadow, err
}

// mergedAccounts are the accounts that a site has merged last. Four templates need them, and most nodes have the same.
type mergedAccounts struct {
	image         fleet.ImageRef
	users, groups fleet.Resource
	own           fleet.Digest // of the node's own secrets, if nodes have account files among those
	result        accounts.Result
}

func (d *root) accounts() (accounts.Result, error) {
	version := d.OverlayVersion()
	d.reads(inImageFiles)
	d.reads(inSecrets)
	now := mergedAccounts{image: d.image, users: d.resource("localusers"), groups: d.resource("localgroups")}
	for _, path := range [...]string{usersFile, groupsFile, "/etc/shadow", "/etc/gshadow"} {
		if len(d.ownPaths(path)) > 0 {
			d.secret(path) // also if the result is known, the template depends on it
			now.own = d.digest(inOwnSecrets)
		}
	}
	if last := d.site.accounts; last != nil && last.image == now.image && last.users == now.users &&
		last.groups == now.groups && last.own == now.own {
		return last.result, nil
	}
	users, faults := accounts.ParseUsers(now.users, version)
	groups, more := accounts.ParseGroups(now.groups, version)
	if faults = append(faults, more...); faults != nil {
		return accounts.Result{}, d.failAfterVersion1(faults)
	}
	s := accounts.Sources{Users: users, Groups: groups}
	for _, f := range []struct {
		path          string
		image, secret *string
	}{
		{"/etc/passwd", &s.Image.Passwd, &s.Secrets.Passwd},
		{"/etc/group", &s.Image.Group, &s.Secrets.Group},
		{"/etc/shadow", &s.Image.Shadow, &s.Secrets.Shadow},
		{"/etc/gshadow", &s.Image.GShadow, &s.Secrets.GShadow},
	} {
		image, err := d.imageFile(f.path)
		if err != nil {
			return accounts.Result{}, err
		}
		secret, _ := d.secret(f.path)
		*f.image, *f.secret = string(image), string(secret)
	}
	now.result = accounts.Merge(s, version)
	d.site.accounts = &now
	return now.result, nil
}
