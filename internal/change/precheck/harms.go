package precheck

// This file has the checks that only find harms. Those about disks and files stand with their subjects.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// checkMaintenances returns a harm if a change deletes nodes that are in maintenance.
func checkMaintenances(_ context.Context, c rules.Change) ([]string, error) {
	var ended []string
	for m := range c.Before.Maintenances() {
		isRenamed := func(r fleet.Rename) bool { return r.From == m.Node }
		if !c.After.InMaintenance(m.Node) && !slices.ContainsFunc(c.Edit.Renames, isRenamed) {
			ended = append(ended, m.Node)
		}
	}
	if len(ended) == 0 {
		return nil, nil
	}
	return nil, harm.Err(harm.New(fleet.HarmDropChanges, ended,
		"this ends the maintenance of %s, and no rollback brings that back", fleet.NodeRange(ended)))
}

// checkRemovedKeys returns a harm if a change gives root's access back to an SSH key that the history shows as removed.
// Whoever adds a key by itself means that key, so only changes that bring whole objects are checked.
func (c Checker) checkRemovedKeys(_ context.Context, change rules.Change) ([]string, error) {
	if !c.Restores && !c.Reverts && !c.Applies {
		return nil, nil
	}
	before, _ := change.Before.Cluster()
	after, _ := change.After.Cluster()
	gained := rootKeys(after.AuthorizedKeys)
	for key := range rootKeys(before.AuthorizedKeys) {
		delete(gained, key)
	}
	var harms []fleet.Harm
	for record := range change.Before.Records() {
		if len(gained) == 0 {
			break
		}
		at := slices.IndexFunc(record.Changed, func(c fleet.Change) bool { return c.Before.Cluster != nil })
		if at < 0 {
			continue
		}
		// The newest record that began with a key is the one that removed it.
		for _, key := range slices.Sorted(maps.Keys(rootKeys(record.Changed[at].Before.Cluster.AuthorizedKeys))) {
			if name, found := gained[key]; found {
				harms = append(harms, harm.New(fleet.HarmRestoreAccess, []string{"ssh-key/" + name},
					"the SSH key %s, which revision %d removed, could log in as root again", name, record.Revision))
				delete(gained, key)
			}
		}
	}
	return nil, harm.Err(harms...)
}

// rootKeys returns the names of some authorized keys, by what grants the access: the key and its options.
func rootKeys(lines []string) map[string]string {
	names := map[string]string{}
	for _, line := range lines {
		key, comment, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err != nil {
			continue // sshd ignores it
		}
		fingerprint := ssh.FingerprintSHA256(key)
		names[fingerprint+strings.Join(options, ",")] = strings.TrimSpace(comment + " " + fingerprint)
	}
	return names
}

// checkStaged returns a harm if a promotion makes a version current that never was, in the place of a later one. Going
// back to a version that was current is the purpose of a promotion.
func checkStaged(command fleet.PromoteImage) check {
	return func(_ context.Context, c rules.Change) ([]string, error) {
		ref := fleet.ImageRef{Name: command.Image, Version: command.Version}
		image, staged, _ := c.Before.ImageVersion(ref)
		current, _ := image.CurrentFor(staged.Arch)
		if current.Number <= staged.Number {
			return nil, nil
		}
		for record := range c.Before.Records() {
			o := record.Operation
			if was, _ := o.Replaced(); was == ref {
				break
			}
			if o != nil && o.Kind == fleet.ObjectImage && o.Action == "add" && o.Name == ref.String() {
				return nil, harm.Err(harm.New(fleet.HarmDropChanges, []string{"image/" + ref.Name},
					"%s was staged before version %d was made, and lacks its changes", ref, current.Number))
			}
		}
		return nil, nil
	}
}

// checkSecretUse returns a harm if the deletion of a secret changes the files of nodes. Templates that call Include
// get an empty text for a missing secret, so they render without an error.
func (c Checker) checkSecretUse(path string) check {
	return func(ctx context.Context, change rules.Change) ([]string, error) {
		if c.Files == nil || !c.ReadsSecrets {
			return nil, nil
		}
		progress, compared := patience.Count(ctx, "compare files", "nodes")
		defer compared()
		var files, nodes []string
		for _, part := range byHold(change) {
			differences, err := c.Files.Compare(ctx, part, progress)
			if err != nil {
				return nil, fmt.Errorf("%w: nothing was changed, since the files of nodes could not be compared: %w",
					fleet.ErrUnavailable, err)
			}
			for _, d := range differences {
				files, nodes = append(files, d.Path), append(nodes, d.Nodes...)
			}
		}
		if len(nodes) == 0 {
			return nil, nil
		}
		slices.Sort(files)
		slices.Sort(nodes)
		nodes = slices.Compact(nodes)
		return nil, harm.Err(harm.New(fleet.HarmEraseData, nodes,
			"secret %s is in use: %s would lose its content in %s",
			path, fleet.NodeRange(nodes), phrase.List(slices.Compact(files), 5)))
	}
}
