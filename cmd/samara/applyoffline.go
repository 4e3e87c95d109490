package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/change/offline"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// planOffline checks the files of a plan without a controller.
func (a *app) planOffline(cmd *cobra.Command, f applyFlags) error {
	in, err := interruptible(cmd.Context(), func() (*applyInput, error) { return f.read(cmd) })
	if err != nil {
		return printParseErrors(cmd.ErrOrStderr(), err)
	}
	var errs []error
	report, err := interruptible(cmd.Context(), func() (report offline.Report, err error) {
		warnings, err := overlaydir.LoadEach(in.overlays)
		if err == nil {
			report, errs = offline.Check(in.documents.Edit(), in.overlays, f.prune)
			report.Warnings = append(append(in.warnings, warnings...), report.Warnings...)
		}
		return report, err
	})
	if err != nil {
		return err
	}
	if err := printWarnings(cmd, report.Warnings...); err != nil {
		return err
	}
	if len(errs) > 0 {
		return printInputErrors(cmd, mapSlice(errs, func(err error) error { return withPosition(err, in.where) }))
	}
	text := fmt.Sprintf("no errors in %s and %s\n\nnot checked without a controller:\n",
		count(report.Objects, "object"), count(report.Templates, "template"))
	for _, line := range report.Unchecked {
		text += "  " + line + "\n"
	}
	return a.print(cmd, result{data: report, text: text})
}

// printInputErrors prints several errors one per line, and returns the error for the command to end with.
func printInputErrors(cmd *cobra.Command, errs []error) error {
	if len(errs) == 1 {
		return usageError{errs[0]}
	}
	if err := printAside(cmd, firstLines(formatLines(mapSlice(errs, error.Error)))); err != nil {
		return err
	}
	return usagef("%d errors in the files", len(errs))
}
