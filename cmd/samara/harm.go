package main

// This file lets the user accept the harms for which a controller refuses a request.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

// harmFlags adds the flags that accept the kinds of harm that a command can cause.
func harmFlags(cmd *cobra.Command, kinds ...fleet.HarmKind) {
	usage := map[fleet.HarmKind]string{
		fleet.HarmEraseData:     "go on even if that erases data",
		fleet.HarmEndJobs:       "go on even if that ends jobs",
		fleet.HarmExposeSecrets: "go on even if that exposes secrets",
		fleet.HarmRestoreAccess: "go on even if that restores access that was removed",
		fleet.HarmDropChanges:   "go on even if that drops another change",
	}
	for _, kind := range kinds {
		cmd.Flags().Bool(string(kind), false, usage[kind])
	}
}

// settingHarms returns the kinds of harm that new settings of nodes can cause.
func settingHarms() []fleet.HarmKind { return []fleet.HarmKind{fleet.HarmEraseData, fleet.HarmEndJobs} }

// acceptFlags accepts the kinds of harm that the flags of a command name.
func (a *app) acceptFlags(cmd *cobra.Command) {
	for _, kind := range harm.Kinds() {
		if set, err := cmd.Flags().GetBool(string(kind)); set && err == nil { // most commands lack the flag
			a.accepts = append(a.accepts, string(kind))
		}
	}
}

// withHarmPrompt runs do. If a controller refuses that for harms, it asks whether to accept them, and runs do again.
// So do must change nothing before the request that may be refused, and must connect anew to send what is accepted.
func (a *app) withHarmPrompt(do func() error) error {
	for {
		harms, err := harm.Split(do())
		if len(harms) == 0 {
			return err
		}
		if a.accepts.Check(harms...) == nil {
			return fmt.Errorf("the controller refuses a harm that was accepted: %w", fleet.Harms(harms))
		}
		if err := a.acceptHarms(harms); err != nil {
			return err
		}
	}
}

// acceptHarms asks at a terminal whether to accept those of the harms that are not accepted yet. The answer covers only
// the objects that were shown. Without a terminal it returns an error that names the flags.
func (a *app) acceptHarms(harms []fleet.Harm) error {
	harms, _ = harm.Split(a.accepts.Check(harms...))
	if len(harms) == 0 {
		return nil
	}
	kinds := mapSlice(harm.KindsOf(harms), func(kind fleet.HarmKind) string { return string(kind) })
	if !a.isTerminal(a.root.InOrStdin()) {
		t, _ := a.target() // connect has returned its error
		return t.inContext(usagef("%w; nothing was changed; to accept that, add --%s",
			fleet.Harms(harms), strings.Join(kinds, " --")))
	}
	return a.confirmHarms(harms, strings.ReplaceAll(strings.Join(kinds, " and "), "-", " "))
}

// confirmHarms shows harms at a terminal, asks whether to do what, and then accepts them.
func (a *app) confirmHarms(harms []fleet.Harm, what string) error {
	if a.isTerminal(a.root.InOrStdin()) {
		if err := printAside(a.root, harmLines(harms)); err != nil {
			return err
		}
	}
	if err := a.confirm(a.root, false, what); err != nil {
		return err
	}
	a.accepts = slices.Concat(a.accepts, mapSlice(harms, func(h fleet.Harm) string { return h.ID }))
	return nil
}

// harmLines returns a line for each harm, with the flag that accepts it.
func harmLines(harms []fleet.Harm) string {
	return formatLines(mapSlice(harms, func(h fleet.Harm) string {
		return fmt.Sprintf("harm (--%s): %s", h.Kind, h.Text)
	}))
}
