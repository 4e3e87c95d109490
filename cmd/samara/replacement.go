package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/replacement"
)

func newReplacement(a *app) *cobra.Command {
	return group("replacement", "Ask for the addresses of new parts, and confirm them",
		newReplacementRequest(a), newReplacementConfirm(a), newReplacementCancel(a))
}

func newReplacementRequest(a *app) *cobra.Command {
	var parts replacement.NewParts
	var o api.ChangeOptions
	cmd := a.showCommand(&cobra.Command{
		Use:   "request NODE",
		Short: "Ask an operator for a new MAC address and BMC certificate",
		Long: `Ask for the MAC address and the BMC certificate of the new parts of a node in
maintenance. Nothing changes until an operator confirms the request. A new request
takes the place of the node's earlier one.

Without --mac, it has the address of the machine that has asked to boot from the
node's switch port. Without --bmc-certificate, it has the certificate that the BMC
shows, if that is new. No password is sent to read it.`,
		Example:           "  samara replacement request n17\n  samara replacement request n17 --mac 52:54:00:65:43:21",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeNodes,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		done, err := api.RequestReplacement.Send(ctx, c, parts, o, args[0])
		what := replacement.Describe(done.Replacement) + " for node " + args[0]
		lines := []string{"requested " + what,
			"an operator confirms it with: " + replacement.ConfirmCommand(args[0], done.Replacement)}
		if o.DryRun {
			lines = []string{"would request " + what + " (dry run)"}
		}
		return result{data: done, text: formatLines(lines) + warningLines(mapSlice(done.Warnings, printable))}, err
	})
	cmd.Flags().StringSliceVar(&parts.MACs, "mac", nil,
		"new `address` of the primary interface, or INTERFACE=ADDRESS (repeatable)")
	cmd.Flags().StringVar(&parts.Certificate, "bmc-certificate", "", "SHA-256 `fingerprint` of the BMC's new certificate")
	refuseEmpty(cmd, "mac", "bmc-certificate")
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}

func newReplacementConfirm(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "confirm NODE NUMBER",
		Short: "Give a node what a technician has requested",
		Long: `Give a node the MAC addresses and the BMC certificate of a request. That machine
then gets the node's secrets, and that BMC gets the password. "samara maintenance
list" shows the number of the request. A request that has replaced it has another.`,
		Example:           "  samara replacement confirm n17 4211",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			number, err := strconv.ParseUint(args[1], 10, 64)
			if err != nil {
				return usagef("request %q: want its number; samara maintenance list shows all", args[1])
			}
			do := sender(api.ConfirmReplacement, api.ReplacementConfirmation{Revision: fleet.Revision(number)}, args[0])
			if !yes && !o.DryRun {
				plan, err := a.preview(cmd, o, do)
				if err != nil {
					return err
				}
				if err := printAside(cmd, formatChange(plan)); err != nil {
					return err
				}
			}
			what := fmt.Sprintf("confirm request %d for node %s", number, args[0])
			if err := a.confirm(cmd, yes || o.DryRun, what); err != nil {
				return err
			}
			return a.change(cmd, o, do)
		},
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

func newReplacementCancel(a *app) *cobra.Command {
	var o api.ChangeOptions
	cmd := a.showCommand(&cobra.Command{
		Use:               "cancel NODE",
		Short:             "Reject or withdraw the request for a node",
		Example:           "  samara replacement cancel n17 -m 'this is the address of the BMC'",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeNodes,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		done, err := api.CancelReplacement.Send(ctx, c, api.None{}, o, args[0])
		format := "canceled request %d for node %s\n"
		if o.DryRun {
			format = "would cancel request %d for node %s (dry run)\n"
		}
		return result{data: done, text: fmt.Sprintf(format, done.Replacement.Revision, args[0])}, err
	})
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}

// formatRequests returns the requests that wait in some maintenances.
func formatRequests(all []fleet.Maintenance) (text string) {
	for _, m := range all {
		if r := m.Replacement; r != nil {
			text += "\n" + formatLines([]string{
				fmt.Sprintf("%s: %s asks for %s", m.Node, r.Author, replacement.Describe(*r)),
				"    an operator confirms it with: " + replacement.ConfirmCommand(m.Node, *r),
			})
		}
	}
	return text
}
