package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// maxAnswer is the maximum length of an answer in bytes.
const maxAnswer = 4096

// A prompt asks the user questions. It must not be used after a method failed.
type prompt struct {
	in  *bufio.Scanner
	out io.Writer
}

func newPrompt(in io.Reader, out io.Writer) *prompt {
	s := bufio.NewScanner(in)
	s.Buffer(nil, maxAnswer)
	return &prompt{in: s, out: out}
}

// line prints a question and returns the trimmed answer. It returns when ctx ends; the pending read of the terminal then ends
// with the process.
func (p *prompt) line(ctx context.Context, question string) (string, error) {
	if _, err := fmt.Fprintf(p.out, "%s ", question); err != nil {
		return "", err
	}
	answer, err := interruptible(ctx, func() (string, error) {
		if !p.in.Scan() {
			return "", fmt.Errorf("no answer: %w", cmp.Or(p.in.Err(), errors.New("end of input")))
		}
		return strings.TrimSpace(p.in.Text()), nil
	})
	if err != nil && errors.Is(err, ctx.Err()) {
		_, _ = fmt.Fprintln(p.out)
	}
	return answer, err
}

// ask repeats a question until accept returns nil. An empty answer stands for def.
func (p *prompt) ask(ctx context.Context, question, def string, accept func(string) error) error {
	if def != "" {
		question += " [" + def + "]"
	}
	for {
		answer, err := p.line(ctx, question+":")
		if err != nil {
			return err
		}
		if err = accept(cmp.Or(answer, def)); err == nil {
			return nil
		}
		if _, err := fmt.Fprintf(p.out, "  %v\n", err); err != nil {
			return err
		}
	}
}

// readPassword reads one line, which a terminal does not echo.
func readPassword(cmd *cobra.Command, what string) (string, error) {
	f, ok := cmd.InOrStdin().(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return readPipedLine(cmd)
	}
	if _, err := fmt.Fprintf(cmd.ErrOrStderr(), "%s: ", what); err != nil {
		return "", err
	}
	b, err := term.ReadPassword(int(f.Fd()))
	_, _ = fmt.Fprintln(cmd.ErrOrStderr()) // the user's own newline is not echoed
	return string(b), err
}

func yesFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVarP(yes, "yes", "y", false, "do not ask for confirmation")
}

// confirm asks whether to do what, unless yes is set. The question and the refusal name the context in use.
func (a *app) confirm(cmd *cobra.Command, yes bool, what string) error {
	t, _ := a.target() // connect returns its error
	return a.confirmAt(cmd, t, yes, what)
}

// confirmAt is confirm for what is done at t.
func (a *app) confirmAt(cmd *cobra.Command, t target, yes bool, what string) error {
	if yes {
		return nil
	}
	if !a.isTerminal(cmd.InOrStdin()) {
		return t.inContext(usagef("%s: not confirmed; add --yes", what))
	}
	question := what + "? [y/N]"
	if t.context != "" {
		question = "context " + t.context + ": " + question
	}
	answer, err := newPrompt(cmd.InOrStdin(), cmd.ErrOrStderr()).line(cmd.Context(), printable(question))
	if err != nil {
		return err
	}
	if s := strings.ToLower(answer); s != "y" && s != "yes" {
		return t.inContext(fmt.Errorf("%s: not confirmed; nothing was changed", what))
	}
	return nil
}
