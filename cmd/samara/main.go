// Command samara runs a Samara controller, and is the command line to administer a cluster.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/image/chroot"
	"github.com/samara-hpc/samara/internal/importer/namecheck"
	"github.com/samara-hpc/samara/internal/lib/fips"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
)

// version is set by the linker: -ldflags "-X main.version=…".
var version = "unknown"

func main() {
	if err := leaveStrictFIPS(); err != nil {
		fmt.Fprintln(os.Stderr, "samara: cannot restart with GODEBUG=fips140=on:", err)
		os.Exit(exitFailed)
	}
	mainIn(hostEnvironment())
}

// leaveStrictFIPS executes this program again with GODEBUG=fips140=on if it runs with fips140=only.
func leaveStrictFIPS() error {
	if relaxed, err := fips.Relax(); !relaxed || err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "warning:", fips.Warning)
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return syscall.Exec(program, os.Args, os.Environ())
}

func mainIn(e environment) {
	if len(os.Args) == 2 && os.Args[1] == overlay.WorkerArgument {
		if err := overlay.RunWorker(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(exitFailed)
		}
		return
	}
	if len(os.Args) > 2 && os.Args[1] == chroot.InitArgument {
		chroot.Init(os.Args[2:])
		os.Exit(exitFailed)
	}
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP) // a command whose terminal is closed removes its temporary files
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	context.AfterFunc(ctx, stop) // a second signal kills the process
	status := run(ctx, e, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(status)
}

// An environment is what commands use besides a controller's API. Tests replace it.
type environment struct {
	version    string
	socket     string // default of --socket
	hasSocket  bool   // SAMARA_SOCKET is set
	context    string // SAMARA_CONTEXT
	failEmpty  bool   // SAMARA_FAIL_EMPTY, and then --fail-empty
	contexts   string // path of the file of contexts; "" for none
	joinToken  string // default of samara controller join --token
	notify     string // at which systemd waits for samara serve to start
	editor     string // shell command that edits the file named after it
	init       func(context.Context, controller.InitOptions) error
	join       func(context.Context, controller.JoinOptions) (controller.Joined, error)
	restore    func(context.Context, controller.RestoreOptions) (controller.RestorePlan, error)
	recover    func(context.Context, controller.RecoverOptions) (controller.RecoverPlan, error)
	serve      func(context.Context, controller.Config) error
	agent      func(arch string) (initramfs.Programs, error)
	hasAgents  bool                   // false after a plain go build
	checkDNS   func(netip.Addr) error // returns why a controller at that address could not answer DNS
	hostname   func() (string, error)
	addresses  func() ([]netip.Prefix, error) // see hostAddresses
	seesRouter func(netip.Addr) bool          // see hostaddr.SeesRouter
	isTerminal func(stream any) bool

	exchangeDNS namecheck.Exchange
}

// hostEnvironment returns the environment on a head node.
func hostEnvironment() environment {
	return environment{
		version:    version,
		socket:     cmp.Or(os.Getenv("SAMARA_SOCKET"), "/run/samara/samara.sock"),
		hasSocket:  os.Getenv("SAMARA_SOCKET") != "",
		context:    os.Getenv("SAMARA_CONTEXT"),
		failEmpty:  !slices.Contains([]string{"", "0", "false"}, os.Getenv("SAMARA_FAIL_EMPTY")),
		contexts:   contextsPath(),
		joinToken:  os.Getenv("SAMARA_JOIN_TOKEN"),
		notify:     os.Getenv("NOTIFY_SOCKET"),
		editor:     cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"), "vi"),
		init:       controller.Init,
		join:       controller.Join,
		restore:    controller.Restore,
		recover:    controller.Recover,
		serve:      controller.Serve,
		agent:      func(arch string) (initramfs.Programs, error) { return readAgent(agents, arch) },
		hasAgents:  hasAgents(agents),
		checkDNS:   controller.CheckDNSPort,
		hostname:   os.Hostname,
		addresses:  hostAddresses,
		seesRouter: hostaddr.SeesRouter,
		isTerminal: func(stream any) bool {
			f, ok := stream.(*os.File)
			return ok && term.IsTerminal(int(f.Fd()))
		},
		exchangeDNS: namecheck.ExchangeUDP,
	}
}

// hostAddresses returns the addresses of this machine that a controller can have.
func hostAddresses() ([]netip.Prefix, error) {
	all, err := hostaddr.All()
	return mapSlice(hostaddr.Stable(all), func(a hostaddr.Address) netip.Prefix { return a.Prefix }), err
}

// run executes a command line and returns the exit status.
func run(ctx context.Context, e environment, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	root := newRoot(e)
	args = attachBooleans(root, args)
	root.SetArgs(args)
	checkFlagValues(root, args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	cmd, err := root.ExecuteContextC(ctx)
	if status, isPlugin := pluginStatus(cmd, args, err, stdout); isPlugin {
		return status
	}
	if err == nil {
		return exitOK
	}
	text := strings.Join(strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' || r == '\r' }), "; ")
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		text = "interrupted"
	}
	name := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
	if errors.Is(err, fleet.ErrForbidden) && !strings.HasPrefix(text, name) { // the controller does not know the command
		text = name + ": " + text
	}
	_, _ = fmt.Fprintf(stderr, "samara: %s\n", printable(text)) // there is no other place to report it
	return exitStatus(err)
}

// Exit statuses. Invalid input fails again however often it is retried.
const (
	exitOK      = 0
	exitFailed  = 1
	exitInvalid = 2
)

func exitStatus(err error) int {
	if command, ok := errors.AsType[commandError](err); ok {
		return int(command)
	}
	if errors.As(err, new(uncheckedError)) || errors.Is(err, errPackagesUnchecked) {
		return exitUnchecked
	}
	if errors.As(err, new(incompleteError)) {
		return exitIncomplete
	}
	if errors.As(err, new(usageError)) {
		return exitInvalid
	}
	for _, invalid := range []error{fleet.ErrInvalid, fleet.ErrExists, fleet.ErrJoin, identity.ErrJoinToken, hostlist.ErrSyntax} {
		if errors.Is(err, invalid) {
			return exitInvalid
		}
	}
	return exitFailed
}

// A usageError is an invalid command line.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }
func (e usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// An app is one invocation of the command line: its environment and the flags that all commands have.
type app struct {
	environment
	socket   string
	servers  []string // controllers to connect to; none for the socket
	identity string
	context  string
	output   string
	timeout  time.Duration

	timeoutFlag string // the flag that sets timeout, if it is not --timeout

	root    *cobra.Command
	target  func() (target, error) // chooseTarget, once: a command never changes its cluster
	accepts harm.Acceptance        // the harms that flags and answers have accepted
	warned  sync.Map               // see warnOnce
}

func newRoot(e environment) *cobra.Command {
	a := &app{environment: e}
	a.target = sync.OnceValues(a.chooseTarget)
	root := group("samara", "Boot cluster nodes into RAM",
		newInit(a), a.withoutFormats(newServe(a), "a controller only writes a log"), newStatus(a), newTop(a),
		newDashboard(a), newDoctor(a), newProblem(a), newWebhook(a),
		group("node", "Manage nodes", newNodeAdd(a), newNodeSet(a), newNodeUnset(a), newNodeEdit(a), newNodeList(a), newNodeShow(a),
			newNodeDiff(a), newNodeSensors(a), newNodeDisks(a), newNodeWipe(a), newNodeAttest(a), newNodePackages(a),
			newNodeCopy(a), newNodeRename(a), newNodeDelete(a), newNodeUnknown(a),
			newNodeDiscover(a), newNodeTimeline(a), newNodeRefresh(a), newNodeHold(a, true),
			newNodeHold(a, false), newNodeHardware(a), newNodeLogs(a), newNodeIdentify(a), newNodeFaults(a),
			newNodeOffenders(a),
			newPower(a), newReboot(a), newConsole(a), newSSH(a), newExplain(a)),
		group("profile", "Manage profiles, the settings that nodes share", newProfileAdd(a), newProfileSet(a), newProfileUnset(a), newProfileEdit(a), newProfileList(a),
			newProfileShow(a), newProfileCopy(a), newProfileRename(a), newProfileDelete(a)),
		group("disks", "Release the data on disks, or switch disk settings on or off",
			newDisksRelease(a), newDisksEnable(a), newDisksDisable(a)),
		newExplain(a),
		newApply(a), newPlan(a), newExport(a), newHistory(a), newDiff(a), newRevert(a), newRollback(a),
		group("import", "Import nodes from other systems",
			newImportWarewulf(a), newImportXCAT(a), newImportHosts(a), newImportCSV(a)),
		group("user", "Manage remote users", newUserAdd(a), newUserList(a), newUserSet(a), newUserDelete(a)),
		group("image", "Manage images, the root filesystems of nodes", newImageImport(a), newImageShell(a), newImageExec(a), newImageList(a),
			newImageShow(a), newImageSwarm(a), newImagePrefetch(a), newImagePromote(a), newImageDelete(a),
			newImageDiff(a), newImageCopy(a), newImageExport(a), newImagePrune(a)),
		group("overlay", "Manage overlays, the files that nodes get on top of their images", newOverlayCreate(a), newOverlaySet(a), newOverlayList(a), newOverlayShow(a), newOverlayImport(a),
			newOverlayEdit(a), newOverlayChmod(a), newOverlayChown(a), newOverlayDelete(a), newOverlayRender(a),
			newOverlayDiff(a), newOverlayCheck(a), newOverlayUpgrade(a)),
		group("secret", "Manage secret files that templates include", newSecretSet(a), newSecretList(a),
			newSecretDelete(a), newSecretRestore(a), newSecretForget(a)),
		newPower(a), newReboot(a), newRollout(a), newConsole(a), newHosts(a), newSSH(a), newInventory(a),
		newMaintenance(a), newOperation(a), newBurnIn(a), newReplacement(a),
		group("network", "Manage the networks on which nodes boot or have addresses",
			newNetworkAdd(a), newNetworkSet(a), newNetworkList(a), newNetworkShow(a), newNetworkDelete(a),
			newNetworkExclusions(a)),
		group("controller", "Manage controllers", newControllerList(a), newControllerToken(a), newControllerJoin(a), newControllerRemove(a),
			newControllerTransfer(a), newControllerRecover(a), newControllerChrony(a)),
		group("cluster", "Manage cluster-wide settings, and stop or start all nodes", newClusterShow(a), newClusterSet(a),
			newClusterRotateKeys(a), newClusterRotateHostKeys(a), newClusterTPMCAs(a), newClusterSwitches(a),
			newClusterStop(a), newClusterStart(a)),
		newWatch(a), newEvents(a), newSupportBundle(a), newBackup(a), newRestore(a),
		newSSO(a), newKubernetes(a), newLogin(a), newLogout(a), newContext(a), newVersion(a),
		a.withoutFormats(newCompletion(), "it is a script"),
		a.withoutFormats(newMan(), "man only writes files"))
	root.Long = `Samara boots cluster nodes into RAM and distributes their images peer to peer.

A head node that runs "samara serve" is a controller. All other commands connect
to one: as root over its Unix socket, or from another machine with --server and
--identity, which "samara context" saves.

Wherever a command takes NODES, select them with a comma-separated list in
single quotes:

  n1  n[001-100,205]  r[1-2]n[01-40]   names and ranges
  @rack3  @all                         nodes of a rack or a group, or all nodes
  &profile=gpu  &rack!=r1              only those with a profile, or with a field's value
  !n7  !@rack3                         except these

Exit status: 0 on success, 2 if the input is invalid or a harm is not accepted
(nothing was changed), 1 for any other error.

The packages contain the manual: /usr/share/doc/samara/html/index.html`
	root.Version = fmt.Sprintf("%s (%s, %s)", e.version, runtime.Version(), runtime.GOARCH)
	root.SetVersionTemplate("samara {{.Version}}\n")
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.CompletionOptions.DisableDefaultCmd = true
	f := root.PersistentFlags()
	f.StringVar(&a.socket, "socket", e.socket, "`path` of the local controller's Unix socket, or SAMARA_SOCKET")
	f.StringSliceVar(&a.servers, "server", nil, "`address` of a remote controller, such as 10.1.0.1:7600; of several, any that answers is used (repeatable)")
	f.StringVar(&a.identity, "identity", "", "`directory` with the certificate and key of a user, for --server")
	f.StringVar(&a.context, "context", "", "`name` of the context to use instead of the current one, or SAMARA_CONTEXT")
	completeFlag(root, "context", a.completeContexts(math.MaxInt))
	f.StringVarP(&a.output, "output", "o", "table", "output `format`: table, json, yaml; for lists also name, csv")
	a.root = root
	f.DurationVar(&a.timeout, "timeout", defaultTimeout,
		"how long to wait for the controller to answer; work in progress, such as a refresh, may take longer")
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		a.acceptFlags(cmd)
		return a.checkOutput(cmd)
	}
	root.SetUsageFunc(printUsage)
	root.SetFlagErrorFunc(flagError)
	completeFlag(root, "output", fixedWords("table", "json", "yaml", "name", "csv"))
	nameArgumentErrors(root)
	acceptFlagAliases(root)
	readAllLines(root)
	a.completeOtherFlags(root)
	return root
}

// flagError returns an error about a flag of cmd, with a suggestion if the flag is unknown.
func flagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return usageError{err}
	}
	if cmd.HasSubCommands() && wwctlAdvice(cmd, "") != "" {
		return unknownCommand(cmd, cmd.Flags().Arg(0))
	}
	flag := "--" + unknown.GetSpecifiedName()
	if unknown.GetSpecifiedShortnames() != "" {
		flag = flag[1:]
	}
	if advice := wwctlAdvice(cmd, flag); advice != "" {
		return usagef("%w; %s", err, advice)
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	for _, old := range slices.Sorted(maps.Keys(oldSpellings())) {
		if cmd.Flags().Lookup(old) != nil {
			names = append(names, old)
		}
	}
	given := unknown.GetSpecifiedName()
	// People translate --ipmipass word by word, to --bmc-pass.
	if old := strings.Replace(given, "bmc-", "ipmi", 1); slices.Contains(names, old) {
		given = old
	}
	if near := phrase.Nearest(given, names); near != "" {
		return usagef("%w; did you mean --%s?", err, cmd.Flags().Lookup(near).Name)
	}
	return usagef("%w; see %s --help", err, cmd.CommandPath())
}

// group returns a command that only has subcommands.
func group(name, short string, subcommands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: name, Short: short, Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			return unknownCommand(cmd, args[0])
		}}
	cmd.SuggestionsMinimumDistance = 2
	cmd.AddCommand(subcommands...)
	return cmd
}

// unknownCommand returns the error about a subcommand that cmd does not have.
func unknownCommand(cmd *cobra.Command, name string) error {
	advice := "see " + cmd.CommandPath() + " --help"
	if near := cmd.SuggestionsFor(name); len(near) > 0 {
		advice = "did you mean " + strings.Join(near, " or ") + "?"
	}
	return usagef("unknown command %q for %q; %s", name, cmd.CommandPath(), cmp.Or(wwctlAdvice(cmd, ""), advice))
}

// nameArgumentErrors makes errors about positional arguments usageErrors that name the command and its usage.
func nameArgumentErrors(cmd *cobra.Command) {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := cmp.Or(check(cmd, args), noEmptySelection(cmd, args)); err != nil {
				if advice := wwctlAdvice(cmd, ""); advice != "" {
					err = fmt.Errorf("%w; %s", err, advice)
				}
				return usagef("%s: %w; usage: %s", strings.TrimPrefix(cmd.CommandPath(), "samara "), err, cmd.UseLine())
			}
			return nil
		}
	}
	for _, sub := range cmd.Commands() {
		nameArgumentErrors(sub)
	}
}

// noEmptySelection rejects an empty argument of a list or of a command that takes nodes. It comes from a variable that
// is not set, and would select everything.
func noEmptySelection(cmd *cobra.Command, args []string) error {
	if strings.Contains(cmd.Use, "COMMAND") {
		args, _ = cutCommand(cmd, args)
	}
	if (isList(cmd) || strings.Contains(cmd.Use, "NODES")) && slices.ContainsFunc(args, isBlank) {
		return errors.New("an argument is empty")
	}
	return nil
}

func isBlank(s string) bool { return strings.TrimSpace(s) == "" }

func newVersion(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: `  samara version`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.print(cmd, result{
				data: map[string]string{"version": a.version, "go": runtime.Version(), "arch": runtime.GOARCH},
				text: "samara " + cmd.Root().Version + "\n",
			})
		},
	}
}
