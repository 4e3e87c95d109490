package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/chroot"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// imageSession are the flags of image shell and image exec.
type imageSession struct {
	binds   []string
	stage   bool
	message string
	script  string // only image exec has it
}

func (s *imageSession) add(a *app, cmd *cobra.Command) *cobra.Command {
	cmd.Long += `

Commands get what they have in a container: /dev, /proc, /sys, /run, and the name
servers and host names of this machine. These, /tmp and package caches are not
part of the new version. Services are not started. uname -r reports the kernel of
this machine: name that of the image to dkms and similar tools.

If another version is added or promoted meanwhile, or if you name a version that
is older than the current one, the result would drop changes. Then it is only
staged, and the command fails.

` + secretsHelp + `

Run it as root. The image and its changes take space in ~/.cache/samara until
the command ends; XDG_CACHE_HOME selects another directory.`
	cmd.ValidArgsFunction = a.completeArgs(1, imageVersions)
	messageFlag(cmd, &s.message)
	cmd.Flags().StringArrayVarP(&s.binds, "bind", "b", nil, "show a file or directory of this machine in the image: `SOURCE[:TARGET[:ro]]` (repeatable)")
	cmd.Flags().BoolVar(&s.stage, "stage", false, "keep the present version current, so that no node boots the new one yet")
	harmFlags(cmd, fleet.HarmEraseData, fleet.HarmExposeSecrets, fleet.HarmDropChanges)
	removeSecretsFlag(cmd)
	return cmd
}

func newImageShell(a *app) *cobra.Command {
	var s imageSession
	return s.add(a, &cobra.Command{
		Use:   "shell IMAGE[:VERSION]",
		Short: "Change an image in a shell",
		Long: `Start a shell in an image. If something has changed when it ends, the result is
imported as a new version. To discard the changes, leave the shell with "exit 1":
you are asked before they are imported.`,
		Example: `  samara image shell debian
  samara image shell debian:3 --bind /srv/software:/mnt:ro -m "new driver"`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return a.changeImage(cmd, args[0], s, nil) },
	})
}

func newImageExec(a *app) *cobra.Command {
	var s imageSession
	cmd := s.add(a, &cobra.Command{
		Use:   "exec IMAGE[:VERSION] [-- COMMAND...]",
		Short: "Change an image with a command",
		Long: `Run a command in an image. If it succeeds and has changed something, the result
is imported as a new version. The exit status is that of the command.

To make one version of several edits, put them into a --script. The image's bash
runs it with -eux and pipefail, or else its sh with -eux. So a command that fails
or a variable that is not set ends the script, and there is no new version. The
commands of a script get no input.`,
		Example: `  samara image exec debian -- sh -c 'apt-get update && apt-get install --yes numactl'
  samara image exec debian --script setup.sh --bind /:/head:ro`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || (len(args) > 1) == (s.script != "") {
				return errors.New("want an image, and either a command or --script")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if s.script == "" {
				return a.changeImage(cmd, args[0], s, args[1:])
			}
			if s.script != "-" {
				script, err := os.ReadFile(s.script)
				if err != nil {
					return usagef("--script: %w", err)
				}
				cmd.SetIn(bytes.NewReader(script))
			}
			return a.changeImage(cmd, args[0], s, []string{"sh", "-ec", runScript})
		},
	})
	cmd.Flags().StringVar(&s.script, "script", "", "`file` with a shell script to run, or - for standard input")
	return cmd
}

// runScript runs the script on its standard input. It saves the script first, since a command that reads its input
// would otherwise consume the rest of the script, and the image would get only some of the edits.
const runScript = `cat >/run/script
command -v bash >/dev/null && exec bash -eux -o pipefail /run/script
exec sh -eux /run/script`

// A commandError is the exit status of a command that failed in an image.
type commandError int

func (e commandError) Error() string { return fmt.Sprintf("the command failed with status %d", int(e)) }

// changeImage runs a command in an image, or a shell if there is no command, and imports what it has changed.
func (a *app) changeImage(cmd *cobra.Command, arg string, o imageSession, command []string) error {
	a.ignoreFormat(cmd, "it is that of the command in the image")
	ref, err := parseImage(arg)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("only root can change an image on this machine: use sudo")
	}
	binds, err := parseBinds(o.binds)
	if err != nil {
		return err
	}
	session, image, err := a.openImage(cmd, ref)
	if err != nil {
		return fmt.Errorf("image %s: %w", ref, explainFullDisk(err))
	}
	base, _ := image.Version(cmp.Or(ref.Version, image.Current))
	if newer, ok := newerVersion(image, base); ok && ref.Version == 0 {
		cmd.PrintErrf("warning: this starts from the current version %s:%d, which lacks the changes of %[1]s:%[3]d; "+
			"to build on those, name %[1]s:%[3]d in place of %[1]s\n", ref.Name, base.Number, newer)
	}
	ref.Version = base.Number
	for _, b := range binds {
		if err := session.Bind(b.source, b.target, b.readOnly); err != nil {
			return fmt.Errorf("--bind %s: %w", b.source, err)
		}
	}
	from, shell := api.ImageSource{Name: ref.String() + " changed in a shell", Firmware: base.Firmware, Stage: o.stage}, command == nil
	current, _ := image.CurrentFor(base.Arch)
	from.Edit.Base, from.Edit.Current, from.Edit.Latest = base.Number, current.Number, image.Next-1
	from.Keep = session.Compression
	if session.Compression != squashfs.Zstd { // for controllers of earlier releases, which ignore Keep
		from.Compression = session.Compression
	}
	if shell {
		command = []string{"/bin/sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"}
	} else {
		from.Name = ref.String() + " changed by " + filepath.Base(command[0]) // its arguments may be secret
	}
	status, err := runInImage(cmd, session, ref, command)
	switch {
	case errors.Is(err, unix.ENOEXEC):
		return fmt.Errorf("image %s is for %s, whose programs do not run here: install qemu-user-static "+
			"(in SUSE: qemu-linux-user; Enterprise Linux has none), or use a machine of that architecture", ref, base.Arch)
	case err != nil:
		return err
	case status != 0 && !shell:
		return commandError(status)
	}

	cmd.SetOut(cmd.ErrOrStderr()) // standard output is the command's
	before, after, err := session.Result(cmd.Context())
	if err != nil {
		return err
	}
	defer after.Close()
	if removesSecrets(cmd) { // that alone is a change
		if err := removeSecrets(after, true, a.newProgressBar(cmd)); err != nil {
			return err
		}
	}
	if !printChanges(cmd, ref, session, before, after) {
		return nil
	}
	interactive := shell && a.isTerminal(cmd.InOrStdin())
	if err := a.confirm(cmd, status == 0 || !interactive, "import the changes, although the shell ended with an error"); err != nil {
		return err
	}
	v, err := a.importChanges(cmd, after, before, ref, o.message, from, interactive)
	if err != nil {
		return err
	}
	return a.printImported(cmd, ref.Name, v)
}

// newerVersion returns the latest version for the architecture of base, and whether that is newer than base.
func newerVersion(i fleet.Image, base fleet.ImageVersion) (int, bool) {
	for _, v := range slices.Backward(i.Versions) {
		if v.Arch == base.Arch {
			return v.Number, v.Number > base.Number
		}
	}
	return 0, false
}

// A bindMount is a file or directory of this machine that an image shows.
type bindMount struct {
	source, target string
	readOnly       bool
}

// parseBinds parses the values of --bind.
func parseBinds(flags []string) ([]bindMount, error) {
	binds := make([]bindMount, len(flags))
	for i, flag := range flags {
		parts := append(strings.Split(flag, ":"), "", "")
		b := bindMount{parts[0], cmp.Or(parts[1], parts[0]), parts[2] == "ro"}
		if _, err := os.Stat(b.source); err != nil || parts[1] == "/" || parts[2] != "" && !b.readOnly {
			return nil, usagef("--bind %s: want SOURCE[:TARGET[:ro]] with a SOURCE that exists", flag)
		}
		binds[i] = b
	}
	return binds, nil
}

// runInImage runs a command in an image, with the terminal of this one, and returns its exit status.
func runInImage(cmd *cobra.Command, s *chroot.Session, ref fleet.ImageRef, command []string) (status int, err error) {
	c := s.Command(cmd.Context(), command...)
	c.Env, c.Stdin, c.Stdout, c.Stderr = imageEnv(ref), cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
	restore := keepForeground()
	err = c.Run()
	restore()
	var exit *exec.ExitError
	switch {
	case cmd.Context().Err() != nil:
		return 0, context.Cause(cmd.Context())
	case errors.As(err, &exit):
		return exit.ExitCode(), nil
	case err != nil:
		return 0, fmt.Errorf("image %s: %w", ref, err)
	}
	return 0, nil
}

// importChanges imports a changed image. If that fails, an interactive user can try again, since the work of an hour may be at stake.
func (a *app) importChanges(
	cmd *cobra.Command, tree, base *rootfs.Tree, ref fleet.ImageRef, message string, from api.ImageSource,
	interactive bool,
) (fleet.ImageVersion, error) {
	for {
		progress := a.newProgressBar(cmd)
		v, err := a.importTree(cmd, tree, base, ref.Name, message, from, progress)
		progress.close()
		if err == nil || errors.As(err, new(stagedError)) {
			return v, err
		}
		err = fmt.Errorf("import the changes to %s: %w", ref, err)
		if !interactive || cmd.Context().Err() != nil {
			return v, err
		}
		cmd.PrintErrf("samara: %s\n", printable(err.Error()))
		if err := a.confirm(cmd, false, "try again"); err != nil {
			return v, err
		}
	}
}

// openImage downloads a version of an image and makes a copy that can be written to.
func (a *app) openImage(cmd *cobra.Command, ref fleet.ImageRef) (session *chroot.Session, image fleet.Image, err error) {
	dir, err := cacheDir()
	if err != nil {
		return nil, image, err
	}
	defer func() {
		if errors.Is(err, unix.ENOSPC) {
			err = fmt.Errorf("%w in %s", unix.ENOSPC, dir)
		}
	}()
	view, err := fetchFrom(cmd.Context(), a, api.GetImage, fleet.ImageRef{Name: ref.Name}.String())
	if err != nil {
		return nil, image, err
	}
	image, ref.Version = view.Image, cmp.Or(ref.Version, view.Current)
	v, _ := image.Version(ref.Version) // the download fails if there is none
	root, err := a.downloadRoot(cmd, imageVersion{v, ref})
	if err != nil {
		return nil, image, err
	}
	defer root.Close()
	session, err = chroot.Open(root, dir, ref.Name)
	return session, image, err
}

// printChanges prints a summary of what has changed in an image. It returns false if nothing has.
func printChanges(cmd *cobra.Command, ref fleet.ImageRef, s *chroot.Session, before, after *rootfs.Tree) bool {
	added, changed, removed := after.Compare(before)
	total := len(added) + len(changed) + len(removed)
	if total == 0 {
		cmd.Printf("image %s is unchanged\n", ref)
		return false
	}
	const packages = `list() { chroot "$1" /bin/sh -c 'dpkg-query -W || rpm -qa' 2>/dev/null | sort; }
list /run/image >/run/before; list / | diff /run/before - | sed -n 's/^</removed package/p; s/^>/installed package/p'`
	c := s.Command(cmd.Context(), "/bin/sh", "-c", packages)
	c.Env, c.Stdout = imageEnv(ref), cmd.OutOrStdout()
	_ = c.Run() // an image may lack these programs
	if total <= 10 {
		for _, name := range slices.Concat(added, changed, removed) {
			cmd.Printf("  /%s\n", name)
		}
	}
	cmd.Printf("changes to %s: %d files added, %d changed, %d removed\n", ref, len(added), len(changed), len(removed))
	return true
}

// imageEnv returns the environment of commands in an image: the terminal and proxies of this machine, and nothing else of it.
func imageEnv(ref fleet.ImageRef) []string {
	env := []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "USER=root", "LANG=C.UTF-8", "HISTFILE=/dev/null",
		"PS1=" + ref.String() + ` \w# `,
		"container=samara",  // as podman sets it: packages then leave boot loaders and the kernel of this machine alone
		"SYSTEMD_OFFLINE=1"} // systemctl enables services, and starts none
	for _, v := range os.Environ() {
		name, _, _ := strings.Cut(v, "=")
		if slices.Contains([]string{"TERM", "COLORTERM"}, name) || strings.HasSuffix(strings.ToLower(name), "_proxy") {
			env = append(env, v)
		}
	}
	return env
}

// keepForeground returns a function that gives the terminal back to the process group that has it now, so that Ctrl-C reaches that
// again. A shell cannot do this when it ends, since it does not see process groups outside its PID namespace.
func keepForeground() (restore func()) {
	group, err := unix.IoctlGetInt(unix.Stdin, unix.TIOCGPGRP)
	return func() {
		if err == nil {
			signal.Ignore(unix.SIGTTOU) // which would stop this process, since it is in the background
			defer signal.Reset(unix.SIGTTOU)
			_ = unix.IoctlSetPointerInt(unix.Stdin, unix.TIOCSPGRP, group)
		}
	}
}
