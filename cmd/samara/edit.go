package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

func newNodeEdit(a *app) *cobra.Command {
	return a.newEdit(fleet.ObjectNode, &cobra.Command{
		Use:   "edit [NODES]",
		Short: "Edit nodes in a text editor",
		Long: `Edit the nodes' own settings as YAML in a text editor: $VISUAL, $EDITOR or vi.
When the editor exits, all changes are made, or none. If there is an error, the
editor opens again with the error in a comment. Exit without a change to abort.
Nodes that are removed from the text are deleted, after confirmation. Passwords
are hidden and keep their values unless the text sets new ones.`,
		Example: `  samara node edit n1
  samara node edit '@rack3' -m 'after the move'`,
	})
}

func newProfileEdit(a *app) *cobra.Command {
	return a.newEdit(fleet.ObjectProfile, &cobra.Command{
		Use:   "edit [PROFILES]",
		Short: "Edit profiles in a text editor",
		Long: `Edit profiles as YAML in a text editor: $VISUAL, $EDITOR or vi. When the editor
exits, all changes are made, or none. If there is an error, the editor opens
again with the error in a comment. Exit without a change to abort. Profiles that
are removed from the text are deleted, after confirmation.`,
		Example: `  samara profile edit default`,
	})
}

// abortEdit ends an edit whose text has not changed.
func (a *app) abortEdit(cmd *cobra.Command) error {
	if _, err := fmt.Fprintln(cmd.ErrOrStderr(), "samara: edit aborted, nothing was changed"); err != nil {
		return err
	}
	return a.printNoChange(cmd)
}

func (a *app) newEdit(kind string, cmd *cobra.Command) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd.Args = cobra.ArbitraryArgs
	cmd.ValidArgsFunction = a.completeKind(kind)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		e := editSession{app: a, cmd: cmd, kind: kind}
		if err := e.load(args); err != nil {
			return err
		}
		o.If = append(o.If, e.unchanged...)
		o.Overwrite = []string{ownership.All} // the text has shown every field
		for {
			edit, err := e.edit()
			if err != nil {
				return err
			}
			if len(edit.Puts)+len(edit.Deletes) == 0 {
				return a.abortEdit(cmd)
			}
			do := func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				return c.Edit(ctx, edit, o)
			}
			if len(edit.Deletes) > 0 && !yes && !o.DryRun {
				plan, _ := a.preview(cmd, o, do) // the change fails with the same error, which keeps the text
				if err := a.confirmPlan(cmd, plan, "delete "+foldRefs(edit.Deletes)); err != nil {
					return err
				}
			}
			err = a.change(cmd, o, do)
			switch {
			case err == nil:
				return nil
			case !isInputError(err):
				return saveText(e.text, ".yaml", err)
			}
			e.err = withPosition(err, e.parsed.Where)
		}
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	harmFlags(cmd, append(settingHarms(), fleet.HarmDropChanges)...)
	return cmd
}

// isInputError reports whether a change was rejected for what it contains, so that another text may be accepted.
func isInputError(err error) bool {
	return errors.Is(err, fleet.ErrInvalid) || errors.Is(err, fleet.ErrExists) || errors.Is(err, fleet.ErrNotFound) || errors.Is(err, fleet.ErrInUse)
}

// An editSession lets the user edit objects as text until the text is valid.
type editSession struct {
	*app
	cmd  *cobra.Command
	kind string

	names     []string          // of the objects
	unchanged []fleet.Condition // that nobody else has changed them meanwhile
	text      []byte            // without the comments at its top
	parsed    config.Documents
	err       error // of the last text
}

// maxConditions is how many objects are checked for changes one by one; beyond it, all of the configuration is.
const maxConditions = 8

// load reads the selected objects, or all.
func (e *editSession) load(args []string) error {
	return e.call(e.cmd.Context(), func(ctx context.Context, c *api.Client) error {
		before, err := c.Status(ctx)
		if err != nil {
			return err
		}
		var d config.Documents
		add := func(name string, rev fleet.Revision) {
			e.names = append(e.names, name)
			e.unchanged = append(e.unchanged, fleet.Condition{Kind: e.kind, Name: name, Revision: rev})
		}
		if e.kind == fleet.ObjectNode {
			nodes, err := c.ListNodes(ctx, api.NodeQuery{Select: joinArgs(args), Unresolved: true, ForChange: true})
			if err != nil {
				return err
			}
			for _, n := range nodes {
				d.Nodes = append(d.Nodes, n.Node)
				add(n.Name, n.Revision)
			}
		} else {
			profiles, err := selectedProfiles(ctx, c, args)
			if err != nil {
				return err
			}
			for _, p := range profiles {
				d.Profiles = append(d.Profiles, p.Profile)
				add(p.Name, p.Revision)
			}
		}
		switch {
		case len(e.names) == 0:
			return fmt.Errorf("no %s to edit: %w; add one with samara %s add", e.kind, fleet.ErrNotFound, e.kind)
		case len(e.names) > maxConditions:
			e.unchanged = []fleet.Condition{{Revision: before.Revision}}
		}
		var b bytes.Buffer
		err = config.Encode(&b, d)
		e.text = b.Bytes()
		return err
	})
}

// edit runs the editor until its text is valid, and returns what to change: nothing if the text was not edited.
func (e *editSession) edit() (fleet.Edit, error) {
	for {
		text, err := e.editText()
		if err != nil {
			return fleet.Edit{}, err
		}
		if bytes.Equal(e.text, text) {
			if e.err != nil {
				return fleet.Edit{}, fmt.Errorf("%w; nothing was changed", e.err)
			}
			return fleet.Edit{}, nil
		}
		e.text = text
		var edit fleet.Edit
		if edit, e.err = e.parse(); e.err == nil {
			return edit, nil
		}
	}
}

// parse returns the edit that the text describes. The line numbers in errors count the comments that show these errors.
func (e *editSession) parse() (fleet.Edit, error) {
	parse := func(errorLines int) (config.Documents, error) {
		comments := strings.Repeat("\n", errorLines+1)
		return config.Parse(config.File{Name: e.kind + "s.yaml", Data: append([]byte(comments), e.text...)})
	}
	d, err := parse(1)
	if err != nil {
		_, err = parse(strings.Count(err.Error(), "\n") + 1)
		return fleet.Edit{}, err
	}
	e.parsed = d
	edit := d.Edit()
	missing := make(map[string]bool, len(e.names))
	for _, name := range e.names {
		missing[name] = true
	}
	for _, o := range edit.Puts {
		switch r := o.Ref(); {
		case r.Kind != e.kind:
			return edit, fmt.Errorf("%w text: a %s; this command only edits %ss", fleet.ErrInvalid, r.Kind, e.kind)
		case !missing[r.Name]:
			return edit, fmt.Errorf("%w text: %s was not in it; use samara %s add, or samara %s rename", fleet.ErrInvalid, r, e.kind, e.kind)
		}
		delete(missing, o.Ref().Name)
	}
	for _, name := range e.names {
		if missing[name] {
			edit.Deletes = append(edit.Deletes, fleet.Ref{Kind: e.kind, Name: name})
		}
	}
	return edit, nil
}

// editText returns the text as the user leaves it, without the comments at its top.
func (e *editSession) editText() ([]byte, error) {
	var text bytes.Buffer
	if e.err != nil {
		for line := range strings.Lines(e.err.Error()) {
			fmt.Fprintf(&text, "# error: %s\n", printable(strings.TrimSuffix(line, "\n")))
		}
	}
	fmt.Fprintf(&text, "# Edit the %ss below, then save and exit. Exit without a change to abort.\n%s", e.kind, e.text)
	edited, err := editInFile(e.app, e.cmd, e.kind+"s.yaml", text.Bytes(), io.ReadAll)
	if text, err := textfile.Decode(edited); err == nil && text.Note == "" { // else the parser reports the fault
		edited = []byte(text.Content)
	}
	for bytes.HasPrefix(edited, []byte("# ")) {
		_, edited, _ = bytes.Cut(edited, []byte("\n"))
	}
	return edited, err
}

// editInFile runs the user's text editor on a temporary file with a name and a text. It returns what read makes of the
// file afterwards.
func editInFile[T any](
	a *app, cmd *cobra.Command, name string, text []byte, read func(io.Reader) (T, error),
) (none T, _ error) {
	dir, remove, err := atomicfile.ScratchDir()
	if err != nil {
		return none, err
	}
	defer remove()
	file := filepath.Join(dir, name)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return none, err
	}
	run := exec.CommandContext(cmd.Context(), "sh", "-c", a.editor+` "$1"`, "sh", file) // $EDITOR may contain arguments
	run.Stdin, run.Stdout, run.Stderr = cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
	if err := run.Run(); err != nil {
		return none, fmt.Errorf("editor %s: %w; nothing was changed", a.editor, err)
	}
	edited, err := os.Open(file)
	if err != nil {
		return none, err
	}
	defer func() { _ = edited.Close() }()
	return read(edited)
}

// saveText keeps an edited text in a temporary file after an error that it did not cause. suffix ends the file's name.
func saveText(text []byte, suffix string, err error) error {
	f, failed := os.CreateTemp("", "samara-*"+suffix)
	if failed != nil {
		return errors.Join(err, failed)
	}
	_, failed = f.Write(text)
	if failed = errors.Join(failed, f.Close()); failed != nil {
		return errors.Join(err, failed)
	}
	return fmt.Errorf("%w; your text was saved to %s", err, f.Name())
}
