package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func newClusterShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "show",
		Short:   "Show the cluster, its controllers and its settings",
		Example: `  samara cluster show`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		cluster, err := api.GetCluster.Get(ctx, c)
		if err != nil {
			return result{}, err
		}
		pin, err := identity.Pin([]byte(cluster.CA))
		return result{data: cluster, table: clusterTable(cluster, pin)}, err
	})
}

func clusterTable(c api.ClusterView, pin string) table {
	limit := func(r fleet.Rate) string {
		if r == 0 {
			return "unlimited"
		}
		return "at most " + formatRate(r)
	}
	var t table
	t.add("name", c.Name)
	t.add("id", c.ID)
	t.add("samara.ca", pin)
	keys := "created " + c.Keys.Created.Local().Format(time.DateTime)
	if c.Keys.Rotating {
		keys += "; the old ones are still accepted" + usersOfOldKeys(c.Keys)
	}
	t.add("keys", keys)
	if c.Keys.HostKeyStep != "" {
		t.add("host keys", hostKeyStages()[c.Keys.HostKeyStep])
	}
	for _, controller := range c.Controllers {
		p := controller.Ports
		t.add("controller", fmt.Sprintf("%s at %s, ports: control %d, boot %d, swarm %d, gossip %d", controller.ID, controller.Address, p.Control, p.Boot, p.Swarm, p.Gossip))
	}
	t.add("node upload", limit(c.Seeding.NodeUpload))
	t.add("origin upload", limit(c.Seeding.OriginUpload))
	t.add("image hash", cmp.Or(string(c.ImageHash), "auto"))
	if c.Seeding.PauseFile != "" {
		t.add("pause seeding", "while the file "+c.Seeding.PauseFile+" exists")
	}
	if c.Seeding.PauseCommand != "" {
		t.add("pause seeding", "while this command succeeds: "+c.Seeding.PauseCommand)
	}
	addServices(&t, c.Services)
	addLimits(&t, c.Limits)
	t.addEach("ssh key", c.AuthorizedKeys)
	return t
}

func newClusterSwitches(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "switches",
		Short: "List the features that are still off, such as after an upgrade",
		Long: `List the features that the cluster has switched off, each with the effect of
turning it on and the command for that. An upgrade leaves every feature off that
would change a node. Upgrade all controllers before you turn one on, and preview
its command with --dry-run. The preview warns if you could no longer downgrade
afterwards. You do not have to turn on what you do not need.`,
		Example: `  samara cluster switches`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		cluster, err := api.GetCluster.Get(ctx, c)
		if err != nil {
			return result{}, err
		}
		status, err := c.Status(ctx)
		off := difference.SwitchesOff(status.OverlayVersion, cluster.DisksEnabled, cluster.Services)
		text := strings.Join(mapSlice(off, func(s difference.Switch) string {
			effect := strings.ReplaceAll(s.Effect, ". ", ".\n                ")
			return fmt.Sprintf("%s\n  if turned on: %s\n  to turn on:   %s\n", s.Name, effect, s.Command)
		}), "\n")
		return result{data: off, text: cmp.Or(text, "all switches are on\n")}, err
	})
}

func newClusterSet(a *app) *cobra.Command {
	var keyFiles, removedKeys []string
	var services serviceFlags
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Change cluster-wide settings",
		Long: `Change settings of all nodes and controllers.

--ssh-key adds keys to those that may log in as root on every node, and
--remove-ssh-key removes one. Nodes get them at their next boot.

Nodes that have booted seed their image to other nodes. --node-upload limits the
upload of each node, and --origin-upload that of each controller: rates per
second, in kB, MB or GB, or in kbit, Mbit or Gbit, or "none" for no limit. Nodes
that are booting have no limit.

A node pauses seeding while the file of --pause-file exists in its root
filesystem, or while the command of --pause-command succeeds, so that jobs have
the network to themselves. Its peers then fetch from other nodes. The file is
checked every 5 seconds. The command runs as root in /bin/sh every 30 seconds,
for at most 10 seconds. If a check fails, seeding is not paused, and samara node
show has the reason. The value "" removes either check. Changes reach nodes
within 30 seconds, without a reboot.

Nodes verify each piece of an image with SHA-256 or BLAKE3, whichever is faster
on their processor. --image-hash sha256 makes all of them use SHA-256, for sites
that allow only FIPS-approved hashes. It applies from the next download on.

` + servicesHelp,
		Example: `  samara cluster set --ssh-key /root/.ssh/id_ed25519.pub
  samara cluster set --remove-ssh-key mia@laptop
  samara cluster set --node-upload 1Gbit --origin-upload 5GB
  samara cluster set --pause-file /run/job --dry-run
  samara cluster set --pause-command 'pgrep -u slurm slurmstepd'
  samara cluster set --node-upload none --pause-file ""
  samara cluster set --image-hash sha256
  samara cluster set --dns on --dns-forward 192.0.2.53
  samara cluster set --dns-record 'nfs A 10.1.0.9'
  samara cluster set --controller-time on`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkRepairLimits(cmd); err != nil {
				return err
			}
			p := api.Patch{Kind: fleet.ObjectCluster}
			fields := services.change(cmd, &p)
			for _, f := range []struct{ flag, field string }{{"node-upload", "seeding.node_upload"}, {"origin-upload", "seeding.origin_upload"},
				{"pause-file", "seeding.pause_file"}, {"pause-command", "seeding.pause_command"},
				{"image-hash", "image_hash"}} {
				if cmd.Flags().Changed(f.flag) {
					fields = append(fields, fieldChange{f.flag, f.field, cmd.Flag(f.flag).Value.String()})
				}
			}
			keys, err := readSSHKeys(cmd, keyFiles)
			if err != nil {
				return err
			}
			for _, key := range keys {
				p.Add = append(p.Add, api.FieldValue{Field: "authorized_keys", Value: key})
			}
			for _, key := range removedKeys {
				p.Remove = append(p.Remove, api.FieldValue{Field: "authorized_keys", Value: key})
			}
			if len(fields)+len(p.Add)+len(p.Remove) == 0 {
				return errNoChange(cmd)
			}
			return a.patch(cmd, p, fields, o)
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&keyFiles, "ssh-key", nil, "`file` with public keys to add, one per line (repeatable)")
	f.StringArrayVar(&removedKeys, "remove-ssh-key", nil, "`key` to remove: its line, or its comment (repeatable)")
	f.String("node-upload", "", "maximum upload `rate` of each booted node, such as 500MB or 4Gbit")
	f.String("origin-upload", "", "maximum upload `rate` of each controller to the swarm")
	f.String("pause-file", "", "pause seeding on a node while this absolute `path` exists there")
	f.String("pause-command", "", "pause seeding on a node while this shell `command` succeeds there")
	f.String("image-hash", "", "`hash` that verifies the pieces of images: sha256, or auto for each node's fastest")
	services.add(cmd)
	clearByEmpty(cmd, "node-upload", "origin-upload", "pause-file", "pause-command", "image-hash", "dns-forward",
		"max-starting", "repair-at-once", "repair-per-day", "repair-after", "outdated-after")
	changeFlags(cmd, &o)
	ignoredYesFlag(cmd)
	return cmd
}

func newClusterRotateKeys(a *app) *cobra.Command {
	var r api.KeyRequest
	var yes, dryRun bool
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "rotate-keys",
		Short: "Replace the CA and the gossip key",
		Long: `Replace the cluster's certificate authority (CA) and the key that encrypts gossip
among controllers, without a reboot. The old ones stay valid until --finish.

Controllers and running nodes get new certificates within a minute. Users do
not: give each another certificate with samara user add. Run the command again
to see who still uses the old CA: a new rotation only starts after --finish.
People with single sign-on are not listed. They must run samara login before
--finish, or else need the new hash of the CA from samara sso show.

--finish rejects the old keys at once. Nodes that run and still use the old CA
must be booted again, and users who do are locked out. It is refused while a
controller uses the old CA. Back up afterwards: a backup from before has the old
keys, and nodes that run do not accept a cluster restored from it.

The SSH host keys of nodes stay, unless you add --host-keys. That also takes the
first step of samara cluster rotate-host-keys, which has the other steps.`,
		Example: `  samara cluster rotate-keys -m 'head3 was stolen' --host-keys
  samara cluster rotate-keys --finish`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var idle string
			if r.Finish || dryRun {
				cluster, err := fetchFrom(cmd.Context(), a, api.GetCluster)
				if err != nil {
					return err
				}
				if dryRun {
					return a.print(cmd, result{data: cluster.Keys, text: planRotation(cluster.Keys, r)})
				}
				if err := a.confirm(cmd, yes, "reject the old keys"+usersOfOldKeys(cluster.Keys)); err != nil {
					return err
				}
				if !cluster.Keys.Rotating {
					idle = "nothing to change: no rotation of the keys is in progress\n"
				}
			}
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				keys, err := api.RotateKeys.Send(ctx, c, r, o)
				return result{data: keys, text: idle + formatKeys(keys)}, err
			})
		},
	}
	cmd.Flags().BoolVar(&r.Finish, "finish", false, "reject the old keys from now on")
	cmd.Flags().BoolVar(&r.HostKeys, "host-keys", false, "also start to replace the SSH host keys of all nodes")
	cmd.MarkFlagsMutuallyExclusive("finish", "host-keys")
	yesFlag(cmd, &yes)
	dryRunFlag(cmd, &dryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}

// planRotation returns what rotate-keys would do.
func planRotation(k api.Keys, r api.KeyRequest) string {
	var hostKeys string
	if r.HostKeys && k.HostKeyStep == "" {
		hostKeys = "plan: " + hostKeyActions()[fleet.HostKeysStart] + "\n"
	} else if r.HostKeys && !k.Rotating {
		hostKeys = "warning: this is refused until you end the present rotation of the SSH host keys\n"
	}
	switch {
	case r.Finish != k.Rotating:
		return cmp.Or(hostKeys, "nothing to change\n") + formatKeys(k)
	case !r.Finish:
		return "plan: create a new CA and gossip key; the old ones stay valid until --finish\n" +
			"controllers and running nodes get new certificates by themselves; each user needs a new one\n" + hostKeys
	}
	text := "plan: reject the old keys" + usersOfOldKeys(k) + "\n"
	if len(k.Controllers) > 0 {
		text += "warning: this is refused while a controller uses them\n"
	}
	if len(k.Nodes) > 0 {
		text += "warning: these nodes can no longer report or get files until they boot again\n"
	}
	if len(k.Users) > 0 {
		text += "warning: these users are locked out\n"
	}
	return text
}

// usersOfOldKeys returns ", used by node n[1-3] and user mia", or "" if nobody uses them.
func usersOfOldKeys(k api.Keys) string {
	var who []string
	for _, g := range []struct {
		kind  string
		names []string
	}{{"controller", k.Controllers}, {fleet.ObjectNode, k.Nodes}, {fleet.ObjectUser, k.Users}} {
		if len(g.names) > 0 {
			who = append(who, g.kind+" "+foldNames(g.kind, g.names))
		}
	}
	if len(who) == 0 {
		return ""
	}
	return ", used by " + strings.Join(who, " and ")
}

// formatKeys returns how far the rotations of the keys are, and what to do next.
func formatKeys(k api.Keys) string {
	if k.HostKeyStep == "" {
		return formatClusterKeys(k)
	}
	return formatClusterKeys(k) +
		"the SSH host keys are being replaced; to see the next step: samara cluster rotate-host-keys\n"
}

// formatClusterKeys is formatKeys for the CA and the gossip key.
func formatClusterKeys(k api.Keys) string {
	text := "the keys were created " + k.Created.Local().Format(time.DateTime)
	if !k.Rotating {
		return text + "; no others are accepted\na backup from before that has other keys; to make a new one: samara backup FILE\n"
	}
	text += "; the old ones are still accepted" + usersOfOldKeys(k) + "\n"
	if len(k.Controllers)+len(k.Nodes) > 0 {
		text += "controllers and nodes get new certificates within a minute, or when they start\n"
	}
	if len(k.Users) > 0 {
		text += "to give a user another certificate: samara user add USER --role ROLE --dir DIRECTORY\n"
	}
	return text + "to reject the old keys: samara cluster rotate-keys --finish\n"
}

// formatRate returns "500 MB/s (4 Gbit/s)".
func formatRate(r fleet.Rate) string {
	bits, unit := float64(r)*8, 0
	units := []string{"bit/s", "kbit/s", "Mbit/s", "Gbit/s", "Tbit/s"}
	for bits >= 999.5 && unit < len(units)-1 {
		bits /= 1000
		unit++
	}
	return fmt.Sprintf("%s/s (%.4g %s)", size(int64(r)), bits, units[unit])
}
