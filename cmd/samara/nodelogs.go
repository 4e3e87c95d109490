package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/nodelog"
)

// followLogsInterval is the time between two requests for new lines.
const followLogsInterval = 500 * time.Millisecond

// logOptions are the argument and the flags of samara node logs.
type logOptions struct {
	node, boot string
	lines      int
	follow     bool
}

func newNodeLogs(a *app) *cobra.Command {
	var o logOptions
	cmd := &cobra.Command{
		Use:   "logs NODE",
		Short: "Show a node's recent kernel log and journal warnings, also after a crash",
		Long: `Show the recent kernel log of a node, and the warnings and errors of its journal.
The agent sends them to a controller as they are logged, so they are available
after the node has crashed or rebooted. Viewers cannot read them.

With --follow, new lines are printed as they come, also after a reboot. With
-o json, each line is then a JSON object.`,
		Example: `  samara node logs n1
  samara node logs n1 --boot -1
  samara node logs n1 --follow --lines 10`,
		Args:              oneName(fleet.ObjectNode),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.lines < 0 {
				return usagef("--lines %d: want a number of lines, or 0 for all", o.lines)
			}
			if err := a.checkStreamFormat("--follow"); o.follow && err != nil {
				return err
			}
			o.node = args[0]
			return a.nodeLogs(cmd, o)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&o.boot, "boot", "b", "0", "the `boot` to show: 0 is the latest, -1 the one before it; or a boot's id")
	f.IntVarP(&o.lines, "lines", "n", 0, "maximum `number` of lines, the latest ones; 0 for all")
	f.BoolVarP(&o.follow, "follow", "f", false, "go on with new lines")
	refuseEmpty(cmd, "boot")
	return cmd
}

func (a *app) nodeLogs(cmd *cobra.Command, o logOptions) error {
	log, err := fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) (nodelog.Log, error) {
		return c.Logs(ctx, o.node, o.boot, "")
	})
	if err != nil {
		return err
	}
	if o.lines > 0 {
		log.Lines = log.Lines[max(0, len(log.Lines)-o.lines):]
	}
	if o.follow {
		return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			return a.followLogs(ctx, cmd, c, o, log)
		})
	}
	switch {
	case log.Boot == "":
		log.Notes = append(log.Notes, fmt.Sprintf("the agent of %s has never reported, so there are no logs; "+
			"see how far it boots: samara node timeline %[1]s", o.node))
	case len(log.Lines)+len(log.Notes) == 0:
		log.Notes = []string{"controllers have no lines of this boot; its agent may be of a release that sends none"}
	}
	text := strings.Join(mapSlice(log.Lines, formatLogLine), "")
	if err := a.print(cmd, result{data: log, text: text}); err != nil {
		return err
	}
	return printWarnings(cmd, log.Notes...)
}

// followLogs prints log, and then the later lines until ctx ends. It waits while no controller answers.
func (a *app) followLogs(ctx context.Context, cmd *cobra.Command, c *api.Client, o logOptions, log nodelog.Log) error {
	for boot := log.Boot; ; boot = log.Boot {
		if err := a.printLogLines(cmd, log); err != nil {
			return err
		}
		if retry.Sleep(ctx, followLogsInterval) != nil {
			return nil
		}
		limited, cancel := context.WithTimeout(ctx, a.timeout)
		later, err := c.Logs(limited, o.node, o.boot, log.Next)
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case client.Temporary(err):
			log.Lines, log.Notes = nil, []string{"no controller answers, retrying"}
		case err != nil:
			return err
		default:
			log = later
		}
		if log.Boot != boot {
			if err := printAside(cmd, fmt.Sprintf("-- boot %s --\n", log.Boot)); err != nil {
				return err
			}
		}
	}
}

// printLogLines prints a part of a log that is followed.
func (a *app) printLogLines(cmd *cobra.Command, log nodelog.Log) error {
	for _, note := range log.Notes {
		a.warnOnce(note)
	}
	for _, l := range log.Lines {
		var err error
		if a.output == "json" {
			err = writeJSONLine(cmd.OutOrStdout(), struct {
				Boot string `json:"boot"`
				nodelog.Line
			}{log.Boot, l})
		} else {
			err = a.print(cmd, result{text: formatLogLine(l)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// formatLogLine returns a line with its local time and its source, after a line about the gap before it, if any.
func formatLogLine(l nodelog.Line) string {
	const layout = "2006-01-02 15:04:05.000"
	at := "-"
	if !l.Time.IsZero() {
		at = l.Time.Local().Format(layout)
	}
	text := fmt.Sprintf("%-*s %-8s %s\n", len(layout), at, l.Source+":", l.Text)
	if l.Missing > 0 {
		return fmt.Sprintf("-- %s of the %s missing --\n", count(int(l.Missing), "line"), l.Source) + text
	}
	return text
}
