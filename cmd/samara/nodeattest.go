package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

func newNodeAttest(a *app) *cobra.Command {
	var acceptTPM, acceptFirmware, yes bool
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "attest [NODES]",
		Short: "Show what the TPMs of nodes have proved, or accept a new board",
		Long: `Show whether nodes run under Secure Boot, have their enrolled TPM, and have booted
the kernel, initramfs and arguments that controllers sent. The result is one of:

  verified    all of that is proved
  identified  it has its TPM; without secure_boot, the boot is not measured
  failed      it has booted all the same, since its attestation is "log"
  refused     it gets no certificate, since its attestation is "require"
  unchecked   it does not run, or has booted before attestation was switched on
  off         its attestation is off

The exit status is 1 if a machine has failed or was refused.

After a board was replaced, boot the machine once, and use --accept-tpm. A change
of firmware is reported until you use --accept-firmware.`,
		Example: `  samara node attest
  samara node attest n7
  samara node attest n7 --accept-tpm
  samara node attest @rack3 --accept-firmware`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: a.completeNodes,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case acceptTPM && acceptFirmware:
			return usagef("use only one of --accept-tpm and --accept-firmware; a new TPM is accepted with its firmware")
		case !acceptTPM && !acceptFirmware:
			return a.showTrust(cmd, joinArgs(args))
		case len(args) == 0:
			return usagef("name the nodes whose machines you accept")
		}
		return a.accept(cmd, api.AcceptRequest{Select: joinArgs(args), Firmware: acceptFirmware}, yes, o)
	}
	cmd.Flags().BoolVar(&acceptTPM, "accept-tpm", false, "enroll the other TPM that has asked for each node")
	cmd.Flags().BoolVar(&acceptFirmware, "accept-firmware", false, "accept the firmware that each node has now")
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// showTrust prints the attestations of nodes, and fails if one of them has.
func (a *app) showTrust(cmd *cobra.Command, selection string) error {
	var failed []string
	err := a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		all, err := orStale(ctx, cmd, c, func(ctx context.Context, c *api.Client) ([]nodestate.Trust, error) {
			return api.ListAttestations.Select(ctx, c, selection)
		})
		for _, t := range all {
			if t.Boot.Reason != "" || t.Refused.Reason != "" {
				failed = append(failed, t.Node)
			}
		}
		if len(all) == 1 {
			return result{data: all, table: trustTable(all[0])}, err
		}
		return result{data: all, table: trustsTable(all)}, err
	})
	if err == nil && len(failed) > 0 {
		err = fmt.Errorf("attestation has failed for %s", fleet.NodeRange(failed))
	}
	return err
}

// trustsTable has a row for the nodes with the same result.
func trustsTable(all []nodestate.Trust) table {
	cells := func(t nodestate.Trust) [4]string {
		note := cmp.Or(t.Refused.Reason, t.Boot.Reason)
		if note == "" && t.FirmwareChange != "" {
			note = "changed: " + t.FirmwareChange
		}
		return [4]string{string(t.Mode), string(t.SecureBoot), t.State, note}
	}
	t := table{head: []string{"NODE", "MODE", "SECURE BOOT", "RESULT", "NOTE"}}
	for _, alike := range groupBy(all, cells) {
		nodes := hostlist.Fold(mapSlice(alike, func(t nodestate.Trust) string { return t.Node }))
		row := cells(alike[0])
		t.add(orDashes(append([]string{nodes}, row[:]...)...)...)
	}
	return t
}

// trustTable describes one node in words.
func trustTable(n nodestate.Trust) (t table) {
	t.add("node", n.Node)
	t.add("attestation", string(n.Mode))
	t.add("result", n.State)
	t.add("secure boot", cmp.Or(string(n.SecureBoot), "not known"))
	t.add("tpm", describeTPM(n.Enrolled))
	if n.Mode == fleet.AttestationOff {
		return t
	}
	t.add("boot", describeAttestedBoot(n))
	switch {
	case n.FirmwareChange != "":
		t.add("firmware", fmt.Sprintf("changed: %s; if you have updated it: samara node attest %s --accept-firmware",
			n.FirmwareChange, n.Node))
	case !n.Boot.TPM.IsZero() && n.Boot.TPM == n.Enrolled.Key:
		t.add("firmware", "unchanged")
	}
	if programs := n.Enrolled.Firmware.Programs; programs > 0 {
		t.add("before shim", "the firmware may start "+count(programs, "EFI program")+" that controllers cannot verify")
	}
	if n.NeedsFirmware {
		t.add("next boot", "by the firmware: kexec and soft reboots need a verified boot")
	}
	if n.Refused.Reason != "" {
		t.add("refused", "since "+n.RefusedSince.Local().Format(time.DateTime)+": "+n.Refused.Reason)
	}
	return t
}

func describeTPM(t fleet.EnrolledTPM) string {
	how := "enrolled on trust"
	switch {
	case t.Key.IsZero():
		return "none is enrolled"
	case t.By != "":
		how = "accepted by " + t.By
	case t.CA != "":
		how = "certified by " + t.CA + ", enrolled"
	}
	return fmt.Sprintf("%s, %s at %s", t.Key.Short(), how, t.Enrolled.Local().Format(time.DateTime))
}

func describeAttestedBoot(n nodestate.Trust) string {
	const sent = "shim, GRUB, kernel, initramfs and arguments are those that controllers sent"
	switch b := n.Boot; {
	case !n.Running:
		return "the node does not run"
	case b.Result == "":
		return "it began before attestation was switched on"
	case b.Result == fleet.AttestationFailed:
		return b.Reason
	case b.Result == fleet.AttestationIdentified:
		return "the enrolled TPM has answered; this boot began without secure_boot, and is not measured"
	case b.Via == fleet.MethodKexec:
		return "a verified boot has started this one by kexec, which the TPM does not measure"
	case b.Via == fleet.MethodSoftReboot:
		return sent + "; a soft reboot has kept them"
	}
	return sent
}

// accept accepts firmware at once, and the TPMs that a dry run lists after confirmation.
func (a *app) accept(cmd *cobra.Command, q api.AcceptRequest, yes bool, o api.ChangeOptions) error {
	var done api.Acceptance
	send := func(o api.ChangeOptions) error {
		return a.call(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
			if done, err = api.AcceptAttestations.Send(ctx, c, q, o); err == nil && !q.Firmware && len(done.Accepted) == 0 {
				err = fmt.Errorf("no other TPM has asked for %s; boot the new machine first, with attestation on", q.Select)
			}
			return err
		})
	}
	if !q.Firmware && !o.DryRun && !yes {
		if err := send(asDryRun(o)); err != nil {
			return err
		}
		q.Keys = mapSlice(done.Accepted, func(t fleet.EnrolledTPM) fleet.Digest { return t.Key })
		if err := a.confirm(cmd, false, "accept "+describeAcceptance(done, false)); err != nil {
			return err
		}
	}
	if err := send(o); err != nil {
		return err
	}
	text := "accepted " + describeAcceptance(done, q.Firmware) + "\n"
	switch {
	case len(done.Accepted) == 0:
		text = "nothing to change: no machine has shown other firmware\n"
	case o.DryRun:
		text = "would accept " + describeAcceptance(done, q.Firmware) + " (dry run)\n"
	case !q.Firmware:
		text += "a machine that was refused tries again by itself; one that runs is verified at its next boot\n"
	}
	return a.print(cmd, result{data: done, text: text})
}

func describeAcceptance(done api.Acceptance, firmware bool) string {
	if firmware {
		names := mapSlice(done.Accepted, func(t fleet.EnrolledTPM) string { return t.Node })
		return "the firmware of " + fleet.NodeRange(names)
	}
	return strings.Join(mapSlice(done.Accepted, func(t fleet.EnrolledTPM) string {
		return "TPM " + t.Key.Short() + " for node " + t.Node
	}), ", ")
}
