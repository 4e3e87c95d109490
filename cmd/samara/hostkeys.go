package main

import (
	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newClusterRotateHostKeys(a *app) *cobra.Command {
	r := api.HostKeyRequest{Step: fleet.HostKeysStart}
	var yes bool
	var o api.ChangeOptions
	steps := map[fleet.HostKeyStep]*bool{}
	cmd := &cobra.Command{
		Use:   "rotate-host-keys",
		Short: "Replace the SSH host keys of all nodes",
		Long: `Replace the SSH host keys of all nodes in three steps, so that running jobs can
still log in. No step reboots a node.

Without a flag, add new keys beside the old ones to samara hosts, and to the
nodes that have the runtime overlay samara.known_hosts. Run the command again to
see which nodes lag. A new rotation only starts after --finish or --cancel.

--switch gives each node its new keys at its next boot, so all running nodes
need a reboot. It is refused while a running node may not know the new keys.
Update your other lists of known hosts first, as with samara hosts --write.

--finish removes the old keys from the lists. It is refused while a running node
may show them. Back up afterwards: a backup from before has the old keys.

The passwords by which k3s and RKE2 recognize nodes stay the same.`,
		Example: `  samara cluster rotate-host-keys -m 'a backup was stolen'
  samara cluster rotate-host-keys --switch
  samara cluster rotate-host-keys --finish`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for step, chosen := range steps {
				if *chosen {
					r.Step = step
				}
			}
			if r.Step != fleet.HostKeysStart && !yes && !o.DryRun {
				if err := a.confirmHostKeyStep(cmd, r, o); err != nil {
					return err
				}
			}
			done, err := send(cmd.Context(), a, api.RotateHostKeys, r, o)
			if err != nil {
				return err
			}
			if err := printWarnings(cmd, done.Warnings...); err != nil {
				return err
			}
			return a.print(cmd, result{data: done, text: formatHostKeyChange(done, r.Step)})
		},
	}
	f := cmd.Flags()
	steps[fleet.HostKeysSwitch] = f.Bool("switch", false, "give nodes the new keys at their next boot")
	steps[fleet.HostKeysFinish] = f.Bool("finish", false, "remove the old keys from the lists of known hosts")
	steps[fleet.HostKeysCancel] = f.Bool("cancel", false, "discard the new keys; only before --switch")
	cmd.MarkFlagsMutuallyExclusive("switch", "finish", "cancel")
	f.BoolVar(&r.Force, "force", false, "switch or finish although logins from or to running nodes may fail")
	yesFlag(cmd, &yes)
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}

// confirmHostKeyStep shows the warnings of a step, and asks whether to take it.
func (a *app) confirmHostKeyStep(cmd *cobra.Command, r api.HostKeyRequest, o api.ChangeOptions) error {
	plan, err := send(cmd.Context(), a, api.RotateHostKeys, r, asDryRun(o))
	if err != nil || !plan.Changed {
		return err
	}
	return a.confirmPlan(cmd, api.Change{Warnings: plan.Warnings}, hostKeyActions()[r.Step])
}

// hostKeyActions returns what each step does.
func hostKeyActions() map[fleet.HostKeyStep]string {
	return map[fleet.HostKeyStep]string{
		fleet.HostKeysStart:  "add new SSH host keys to the lists of known hosts",
		fleet.HostKeysSwitch: "give nodes the new SSH host keys, for which all running nodes need a reboot",
		fleet.HostKeysFinish: "remove the old SSH host keys from the lists of known hosts",
		fleet.HostKeysCancel: "discard the new SSH host keys",
	}
}

// hostKeyStages returns what holds after the last step of a rotation, and without one.
func hostKeyStages() map[fleet.HostKeyStep]string {
	return map[fleet.HostKeyStep]string{
		"":                   "the lists of known hosts have only the keys that nodes boot with",
		fleet.HostKeysStart:  "the lists of known hosts have the old and the new keys; nodes boot with the old ones",
		fleet.HostKeysSwitch: "the lists of known hosts have the old and the new keys; nodes boot with the new ones",
	}
}

// formatHostKeyChange returns how far the rotation is after a step, and what to do next.
func formatHostKeyChange(c api.HostKeyChange, step fleet.HostKeyStep) string {
	if c.Changed && c.DryRun {
		return "plan: " + hostKeyActions()[step] + "\n"
	}
	if !c.Changed && c.Progress.Step == "" {
		return "nothing to change: no rotation of the SSH host keys is in progress\n" +
			"to start one: samara cluster rotate-host-keys\n"
	}
	lines := append([]string{hostKeyStages()[c.Progress.Step]}, c.Progress.Warnings()...)
	if c.Progress.Step != fleet.HostKeysSwitch {
		lines = append(lines, "to update the list on each other machine that logs in to nodes: samara hosts --write")
	}
	switch {
	case c.Progress.Step == fleet.HostKeysStart:
		lines = append(lines, "next step: samara cluster rotate-host-keys --switch")
	case c.Progress.Step == fleet.HostKeysSwitch:
		lines = append(lines, "next step: samara cluster rotate-host-keys --finish")
	case step == fleet.HostKeysFinish:
		lines = append(lines, "a backup from before has the old keys; to make a new one: samara backup FILE")
	}
	return formatLines(lines)
}
