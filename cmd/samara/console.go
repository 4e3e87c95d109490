package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newConsole(a *app) *cobra.Command {
	s := consoleSession{app: a, id: rand.Text()}
	var log bool
	cmd := &cobra.Command{
		Use:   "console NODE",
		Short: "Attach to the serial console of a node, or print its log",
		Long: `Attach to the serial console of a node by its BMC. "~." at the start of a line
ends it; --bmc-escape-char of the node sets another character than ~. Many may
read a console, and one of them writes. With a file or a pipe for input, the
command ends after it.

A controller logs the console while somebody reads it, and all the time if
--bmc-console is set for the node. If that controller fails, another one
continues, and the log shows where output may be missing.`,
		Example: `  samara console n1
  samara console n1 --log --lines 200
  samara profile set default --bmc-console`,
		Args:              oneName(fleet.ObjectNode),
		ValidArgsFunction: a.completeArgs(1, nodeNames),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if s.lines < 0 {
			return usagef("--lines %d: want at least 0", s.lines)
		}
		if log {
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				lines := []string{}
				err := c.ReadConsole(ctx, args[0], api.ConsoleQuery{Lines: s.lines}, func(o api.ConsoleOutput) error {
					lines = append(lines, api.ConsoleLines(o.Text)...)
					return nil
				})
				return result{data: lines, text: strings.Join(append(lines, ""), "\n")}, err
			})
		}
		a.ignoreFormat(cmd, "a console is a terminal session, except with --log")
		return s.attach(cmd, args[0])
	}
	f := cmd.Flags()
	f.BoolVar(&log, "log", false, "print the last lines, with their times, and exit")
	f.IntVar(&s.lines, "lines", 40, "`number` of earlier lines to print")
	f.BoolVar(&s.readOnly, "read-only", false, "do not write")
	f.BoolVar(&s.steal, "steal", false, "take the console over from another user, or from another program that has it at the BMC")
	cmd.MarkFlagsMutuallyExclusive("log", "read-only", "steal")
	return cmd
}

// A consoleSession is a terminal that is attached to the console of a node.
type consoleSession struct {
	*app
	id       string
	lines    int
	readOnly bool
	steal    bool

	mu     sync.Mutex // of the terminal
	stderr io.Writer
}

// errDetached ends a session.
var errDetached = errors.New("detached")

func (s *consoleSession) attach(cmd *cobra.Command, node string) error {
	s.stderr = cmd.ErrOrStderr()
	n, err := fetch(cmd.Context(), s.app, func(ctx context.Context, c *api.Client) (api.NodeView, error) {
		return c.Node(ctx, node)
	})
	if err != nil {
		return err
	}
	escape := byte('~')
	if n.BMC.EscapeChar != "" {
		escape = n.BMC.EscapeChar[0]
	}
	if in, ok := cmd.InOrStdin().(*os.File); ok && !s.readOnly && s.isTerminal(in) {
		s.tell(fmt.Sprintf("console of %s; %c. at the start of a line ends it", node, escape))
		before, err := term.MakeRaw(int(in.Fd()))
		if err != nil {
			return fmt.Errorf("terminal: %w", err)
		}
		defer func() { _ = term.Restore(int(in.Fd()), before) }()
	}
	ctx, cancel := context.WithCancelCause(cmd.Context())
	defer cancel(nil)
	out := timeStripper{out: cmd.OutOrStdout()}
	err = s.callWithoutTimeout(ctx, func(ctx context.Context, c *api.Client) error {
		begin := sync.OnceFunc(func() {
			if !s.readOnly {
				go func() { cancel(s.write(ctx, c, node, &escapeReader{in: cmd.InOrStdin(), escape: escape})) }() // a read of the terminal cannot be ended
			}
		})
		return c.ReadConsole(ctx, node, api.ConsoleQuery{Lines: s.lines, Follow: true, Session: s.id}, func(o api.ConsoleOutput) error {
			s.mu.Lock()
			err := out.write(o)
			s.mu.Unlock()
			begin()
			return err
		})
	})
	if errors.Is(err, errDetached) {
		return nil
	}
	return err
}

// tell prints a line about the session.
func (s *consoleSession) tell(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = fmt.Fprintf(s.stderr, "\r\n[samara: %s]\r\n", printable(text)) // the session goes on
}

// write sends input until the user or the end of a file ends the session.
func (s *consoleSession) write(ctx context.Context, c *api.Client, node string, in io.Reader) error {
	input := make([]byte, 1024)
	send := func(text []byte) bool {
		limited, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		_, err := api.WriteConsole.Call(limited, c, api.ConsoleInput{Session: s.id, Text: text, Steal: s.steal}, node)
		s.steal = false
		if err != nil && ctx.Err() == nil {
			s.tell(err.Error())
		}
		return !errors.Is(err, fleet.ErrInUse) && !errors.Is(err, fleet.ErrForbidden)
	}
	may := send(nil) // so that others know that somebody writes
	for {
		n, err := in.Read(input)
		if n > 0 && may {
			may = send(input[:n])
		}
		if errors.Is(err, io.EOF) {
			return errDetached
		}
		if err != nil {
			return err
		}
	}
}

// An escapeReader reads input until the escape character and a dot begin a line. Then the error is errDetached.
type escapeReader struct {
	in      io.Reader
	escape  byte
	midLine bool
	escaped bool // the escape character has begun a line, and was not returned
}

func (r *escapeReader) Read(p []byte) (int, error) {
	typed := make([]byte, len(p)/2) // each byte may come after an escape character
	n, err := r.in.Read(typed)
	out := p[:0]
	for _, b := range typed[:n] {
		if r.escaped {
			if r.escaped = false; b == '.' {
				return len(out), errDetached
			}
			if out = append(out, r.escape); b == r.escape {
				continue // typed twice, it stands for itself
			}
		} else if !r.midLine && b == r.escape {
			r.escaped, r.midLine = true, true
			continue
		}
		out = append(out, b)
		r.midLine = b != '\r' && b != '\n'
	}
	return len(out), err
}

// timeLength is the length of the time at the start of a line of api.ConsoleOutput.
const timeLength = len("2006-01-02T15:04:05Z ")

// A timeStripper writes the output of a console as the console printed it.
type timeStripper struct {
	out     io.Writer
	drop    int // bytes of a time that are still to come
	midLine bool
}

func (s *timeStripper) write(o api.ConsoleOutput) error {
	var text []byte
	if o.Gap && len(o.Text) > 0 {
		if s.drop = timeLength; s.midLine {
			text = append(text, "\r\n"...)
		}
	}
	for _, b := range o.Text {
		if s.drop > 0 {
			s.drop--
			continue
		}
		text = append(text, b)
		if s.midLine = b != '\n'; !s.midLine {
			s.drop = timeLength
		}
	}
	_, err := s.out.Write(text)
	return err
}
