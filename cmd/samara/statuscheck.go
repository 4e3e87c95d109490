package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A verdict is the exit status of a monitoring plugin, as the Monitoring Plugins Development Guidelines define it. As
// an error, it has been printed already.
type verdict int

const (
	verdictOK verdict = iota
	verdictWarning
	verdictCritical
	verdictUnknown
)

func (v verdict) Error() string {
	return "SAMARA " + [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[v]
}

// checkStatus runs samara status --check.
func (a *app) checkStatus(cmd *cobra.Command) error {
	deadline := time.Now().Add(a.timeout / 2)
	var v verdict
	err := a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		s, err := c.Status(ctx)
		for err == nil && verdictOf(s) == verdictUnknown && time.Now().Before(deadline) {
			if err = retry.Sleep(ctx, time.Second); err == nil {
				s, err = c.Status(ctx)
			}
		}
		v = verdictOf(s)
		return result{data: s, text: formatCheck(s)}, err
	})
	if err != nil {
		return err
	}
	return v
}

func verdictOf(s api.Status) verdict {
	switch {
	case !s.Quorum, slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Severity == problem.Critical }):
		return verdictCritical
	case len(s.Problems) > 0:
		return verdictWarning
	case s.CheckingFiles:
		return verdictUnknown
	}
	return verdictOK
}

// formatCheck returns a plugin's output: a summary with performance data, then a line for each problem.
func formatCheck(s api.Status) string {
	var codes []string
	details := ""
	for _, p := range s.Problems {
		what := p.What
		if p.Code != "" {
			what = string(p.Code) + ": " + what
			codes = append(codes, string(p.Code))
		}
		details += pluginText(what) + "\n"
	}
	summary := count(len(s.Problems), "problem")
	if len(codes) > 0 {
		summary += ": " + strings.Join(slices.Compact(codes), ", ")
	}
	if !s.Quorum {
		summary += "; no quorum"
	}
	if n := s.Labels[nodestate.LabelUnknown]; n > 0 {
		summary += "; it cannot see " + count(n, "node")
	}
	if s.CheckingFiles {
		summary += "; the files of nodes are still being checked"
	}
	total := 0
	for _, n := range s.Nodes {
		total += n
	}
	return fmt.Sprintf("%v - %s | problems=%d;;;0 silenced=%d;;;0 ready=%d;;;0;%d degraded=%d;;;0;%d\n%s",
		verdictOf(s), pluginText(summary), len(s.Problems), len(s.Silenced), s.Nodes[nodestate.StateReady], total,
		len(s.Degraded), total, details)
}

// pluginText returns one line of a plugin's output, in which a bar would begin performance data.
func pluginText(text string) string { return strings.ReplaceAll(printable(text), "|", "/") }

// checkAnnotation marks the flag that makes its command a monitoring plugin.
const checkAnnotation = "plugin"

// pluginStatus returns the exit status of cmd if it has run as a monitoring plugin. Any other error than a verdict is
// unknown health, and is printed where monitoring systems read it.
func pluginStatus(cmd *cobra.Command, args []string, err error, stdout io.Writer) (status int, isPlugin bool) {
	f := cmd.Flags().Lookup("check")
	if err == nil || f == nil || f.Annotations[checkAnnotation] == nil {
		return 0, false
	}
	// Parsing ends at the first wrong flag, which may come before --check.
	unparsed := !f.Changed && (slices.Contains(args, "--check") || slices.Contains(args, "--check=true"))
	if f.Value.String() != "true" && !unparsed {
		return 0, false
	}
	v := verdictUnknown
	if !errors.As(err, &v) {
		_, _ = fmt.Fprintf(stdout, "%v - %s\n", v, pluginText(err.Error())) // there is no other place to report it
	}
	return int(v), true
}
