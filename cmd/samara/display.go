package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// A frame is what a display shows at one moment.
type frame struct {
	data     any       // for JSON
	sections []section // of one screen
	line     string    // for an output that is no terminal
}

// frameInterval is the time between two frames.
const frameInterval = 2 * time.Second

// watch shows what get returns, again and again until it is interrupted.
func (a *app) watch(cmd *cobra.Command, get func(context.Context, *api.Client) (frame, error)) error {
	if err := a.checkStreamFormat("a display"); err != nil {
		return err
	}
	d := display{out: cmd.OutOrStdout(), stderr: cmd.ErrOrStderr(), json: a.output == "json"}
	if !d.json && a.isTerminal(d.out) {
		d.screen = &screen{out: d.out, size: func() (int, int) { return terminalSize(d.out) }}
		defer d.screen.close()
		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()
		go d.screen.followSize(ctx)
	}
	c, err := a.connect()
	if err != nil {
		return err
	}
	defer c.Close()
	c.Consistency = fleet.Stale // every controller knows what nodes do
	tick := time.NewTicker(frameInterval)
	defer tick.Stop()
	for {
		ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
		f, err := get(ctx, c)
		cancel()
		if cmd.Context().Err() != nil {
			return cmd.Context().Err()
		}
		if err := d.update(f, err); err != nil {
			return a.withHint(err)
		}
		select {
		case <-tick.C:
		case <-cmd.Context().Done():
			return cmd.Context().Err()
		}
	}
}

// A display prints frames: JSON lines, a screen that is redrawn, or lines of text.
type display struct {
	out, stderr io.Writer
	json        bool
	screen      *screen // nil if the output is no terminal

	started bool
	failed  bool   // the last update
	last    string // line of text
	skipped int    // updates since that line
}

// minSkipped is how many updates pass at least between two lines of text.
const minSkipped = 5

// update prints f. It returns an error of the first update, or a permanent one; others it reports once.
func (d *display) update(f frame, err error) error {
	switch {
	case err != nil && (!d.started || !isTemporary(err)):
		return err
	case err != nil && d.failed:
		return nil
	case err != nil:
		d.failed = true
		if d.screen != nil {
			return d.screen.warn("out of date, retrying: " + printable(err.Error()) + "\n")
		}
		_, err = fmt.Fprintf(d.stderr, "samara: %s; retrying\n", printable(err.Error()))
		return err
	}
	d.started, d.failed = true, false
	switch {
	case d.json:
		return writeJSONLine(d.out, f.data)
	case d.screen != nil:
		return d.screen.show(f.sections)
	}
	d.skipped++
	if f.line == d.last || d.last != "" && d.skipped < minSkipped {
		return nil
	}
	d.last, d.skipped = f.line, 0
	_, err = fmt.Fprintln(d.out, f.line)
	return err
}
