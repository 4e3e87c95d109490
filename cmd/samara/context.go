package main

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
)

func newContext(a *app) *cobra.Command {
	cmd := group("context", "Save and select the cluster that commands connect to",
		newContextSet(a), newContextUse(a), newContextList(a), newContextShow(a), newContextCurrent(a),
		newContextDelete(a))
	cmd.Long = `A context is a name for the values of --server and --identity. The context
"local" always exists, and connects to this machine's controller over its socket.

The first of these decides where a command connects:

  1. the flags --server, --socket or --context
  2. SAMARA_SOCKET, then SAMARA_CONTEXT
  3. the current context, which is "local" at first

--server or --identity alone replaces that value of the context. Contexts are
saved in ~/.config/samara/contexts.yaml, or below XDG_CONFIG_HOME.`
	return cmd
}

// namedContext returns the context that the flags or the environment select, or "" if they leave it to the file.
func (a *app) namedContext() string {
	if a.context == "" && (a.hasSocket || a.root.PersistentFlags().Changed("socket")) {
		return localContext
	}
	return cmp.Or(a.context, a.environment.context)
}

// contextName returns the context in use.
func (a *app) contextName(s savedContexts) string {
	return cmp.Or(a.namedContext(), s.Current, localContext)
}

// chooseTarget returns the controllers that the flags, the environment and the current context select. It does not
// read the file of contexts if the flags or the environment suffice.
func (a *app) chooseTarget() (target, error) {
	flags := target{Servers: a.servers, Identity: a.identity}
	changed := a.root.PersistentFlags().Changed
	switch {
	case changed("context") && a.context == "":
		return target{}, usagef("--context is empty; choose one of: samara context list")
	case a.socket == "" && a.context == "" && flags.local():
		return target{}, usagef("--socket is empty; leave it out, or name the controller's socket")
	case changed("socket") && a.context != "" && a.context != localContext:
		return target{}, usagef("--socket cannot be combined with --context %s; give one of them", a.context)
	case a.namedContext() == localContext, a.context == "" && !flags.local() && flags.Identity != "":
		return flags, nil
	}
	s, err := loadContexts(a.contexts)
	if err != nil {
		return target{}, err
	}
	name := a.contextName(s)
	t, err := s.find(name)
	if err != nil || name == localContext {
		return flags, err
	}
	t.context = name
	return t.with(flags), t.inContext(a.checkTargetFlags())
}

// checkTargetFlags rejects an empty --server or --identity beside a saved context. It comes from a variable that is not
// set, so neither the context's value nor the socket is what was meant.
func (a *app) checkTargetFlags() error {
	for _, name := range []string{"server", "identity"} {
		if f := a.root.PersistentFlags().Lookup(name); isEmptyFlag(f) {
			return emptyFlagError(f)
		}
	}
	return nil
}

// A contextView is a context as commands print it.
type contextView struct {
	Name     string   `json:"name"`
	Current  bool     `json:"current"` // commands connect to it
	Servers  []string `json:"servers,omitempty"`
	Identity string   `json:"identity,omitempty"`
	Socket   string   `json:"socket,omitempty"`
}

func (a *app) viewContext(s savedContexts, name string) contextView {
	t := s.Contexts[name]
	v := contextView{Name: name, Current: name == a.contextName(s), Servers: t.Servers, Identity: t.Identity}
	if name == localContext {
		v.Socket = a.socket
	}
	return v
}

func (v contextView) address() string { return cmp.Or(strings.Join(v.Servers, ","), v.Socket) }

func newContextSet(a *app) *cobra.Command {
	var use bool
	cmd := &cobra.Command{
		Use:     "set CONTEXT",
		Aliases: []string{"add", "create"},
		Short:   "Save --server and --identity under a name",
		Long: `Save --server and --identity as a context. For an existing context, change only
those that are given. The identity's directory is not copied, and must stay
where it is. The command does not connect to the cluster.`,
		Example: `  samara context set hall3 --server 10.1.0.1,10.1.0.2 --identity mia --use
  samara context set hall3 --identity mia-laptop`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeContexts(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			if err := fleet.CheckLabel("context", name); err != nil {
				return err
			}
			if name == localContext || cmd.Flags().Changed("socket") {
				return usagef("context set: the socket is the built-in context %s; "+
					"save --server and --identity under another name", localContext)
			}
			if err := a.checkTargetFlags(); err != nil {
				return err
			}
			return a.changeContexts(cmd, name, use, func(s *savedContexts) (string, error) {
				t, err := s.Contexts[name].with(target{Servers: a.servers, Identity: a.identity}).forSaving()
				if err != nil {
					return "", fmt.Errorf("context %s: %w", name, err)
				}
				s.Contexts[name] = t
				text := fmt.Sprintf("set context %s: server %s, identity %s", name, strings.Join(t.Servers, ","),
					t.Identity)
				if !use && s.Current != name {
					text += "; to make it current: samara context use " + name
				}
				return text + "\n", nil
			})
		},
	}
	cmd.Flags().BoolVar(&use, "use", false, "also make it the current context")
	return cmd
}

// forSaving checks t, and returns it with ports and an absolute path.
func (t target) forSaving() (target, error) {
	if t.local() {
		return t, usagef("--server is missing; want the addresses of controllers, such as 10.1.0.1,10.1.0.2")
	}
	c, err := t.connect()
	if err != nil {
		return t, err
	}
	c.Close()
	if t.Servers, err = t.addresses(); err != nil {
		return t, err
	}
	t.Identity, err = filepath.Abs(t.Identity)
	return t, err
}

// changeContexts updates the file of contexts, makes the named context current if use is set, and prints the result.
// change returns the text for people.
func (a *app) changeContexts(cmd *cobra.Command, name string, use bool,
	change func(*savedContexts) (string, error)) error {
	var r result
	var selected string
	if err := updateContexts(a.contexts, func(s *savedContexts) (err error) {
		if r.text, err = change(s); use {
			s.Current = name
			r.text += "switched to context " + name + "\n"
		}
		r.data, selected = a.viewContext(*s, name), a.contextName(*s)
		return err
	}); err != nil {
		return err
	}
	if err := a.print(cmd, r); err != nil || !use || selected == name {
		return err
	}
	return printWarnings(cmd, "SAMARA_SOCKET or SAMARA_CONTEXT selects context "+selected+" instead; unset it")
}

func newContextUse(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "use CONTEXT",
		Short: "Make a context the current one",
		Long:  `Make a context the current one. "local" returns to this machine's controller.`,
		Example: `  samara context use hall3
  samara context use local`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeContexts(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeContexts(cmd, args[0], true, func(s *savedContexts) (string, error) {
				_, err := s.find(args[0])
				return "", err
			})
		},
	}
}

func newContextList(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List contexts",
		Example: `  samara context list`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := loadContexts(a.contexts)
			if err != nil {
				return err
			}
			views := mapSlice(s.names(), func(name string) contextView { return a.viewContext(s, name) })
			t := table{head: []string{"NAME", "CURRENT", "SERVER", "IDENTITY"}}
			for _, v := range views {
				current := "-"
				if v.Current {
					current = "*"
				}
				t.add(v.Name, current, v.address(), orDash(v.Identity))
			}
			return a.print(cmd, result{data: views, names: s.names(), table: t})
		},
	}
}

func newContextShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "show [CONTEXT]",
		Short: "Show a context, by default the one in use",
		Example: `  samara context show
  samara context show hall3 -o json`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeContexts(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.loadContext(args)
			if err != nil {
				return err
			}
			rows := [][]string{{"context", v.Name}, {"server", v.address()}, {"identity", orDash(v.Identity)}}
			return a.print(cmd, result{data: v, table: table{rows: rows}})
		},
	}
}

func newContextCurrent(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "current",
		Short:   "Print the name of the context in use",
		Example: `  samara context current`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.loadContext(args)
			if err != nil {
				return err
			}
			return a.print(cmd, result{data: v, text: printable(v.Name) + "\n"})
		},
	}
}

// loadContext returns the context that args names, or the one in use if args is empty.
func (a *app) loadContext(args []string) (contextView, error) {
	s, err := loadContexts(a.contexts)
	if err != nil {
		return contextView{}, err
	}
	name := a.contextName(s)
	if len(args) > 0 {
		name = args[0]
	}
	_, err = s.find(name)
	return a.viewContext(s, name), err
}

func newContextDelete(a *app) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:     "delete CONTEXT",
		Aliases: []string{"rm", "remove", "del"},
		Short:   "Delete a context",
		Long: `Delete a context. Its identity's directory stays, and the certificate remains
valid. If it was the current context, "local" becomes current.`,
		Example: `  samara context delete hall3 --dry-run
  samara context delete hall3`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeContexts(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			if name == localContext {
				return usagef("context %s is built in and cannot be deleted", name)
			}
			var current string
			remove := func(s *savedContexts) error {
				_, err := s.find(name)
				delete(s.Contexts, name)
				if s.Current == name {
					s.Current = localContext
				}
				current = s.Current
				return err
			}
			verb := "delete"
			s, err := loadContexts(a.contexts)
			if err == nil {
				err = remove(&s)
			}
			if err == nil && !dryRun {
				verb, err = "deleted", updateContexts(a.contexts, remove)
			}
			if err != nil {
				return err
			}
			return a.print(cmd, result{
				data: map[string]any{"name": name, "current_context": current, "dry_run": dryRun},
				text: fmt.Sprintf("%s context %s; current context: %s\n", verb, name, current),
			})
		},
	}
	dryRunFlag(cmd, &dryRun)
	return cmd
}

// completeContexts completes the names of contexts in the first n arguments.
func (a *app) completeContexts(n int) completion {
	return func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		s, err := loadContexts(a.contexts)
		if err != nil || len(args) >= n {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return s.names(), cobra.ShellCompDirectiveNoFileComp
	}
}
