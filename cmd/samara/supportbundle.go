package main

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/monitor/redact"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// Limits that keep a bundle small enough to attach to a bug report.
const (
	bundleNodes = api.MaxRecordedNodes // nodes whose details it has
	bundleLines = 1000                 // events, and lines of a console or of the journal
)

func newSupportBundle(a *app) *cobra.Command {
	var file string
	var b bundle
	cmd := &cobra.Command{
		Use:   "support-bundle [NODES]",
		Short: "Write one archive for a bug report, without secrets",
		Long: `Write one archive for a bug report. It has the versions, the configuration, the
status, the events and the logs of all controllers. Of up to 20 nodes it has the
timelines, logs and consoles: of NODES, or else first of those that are not
ready. On a controller it also has the journal and the findings of "samara
doctor", even if the controller does not start. The command changes nothing and
sends the archive nowhere. It needs the role admin.

The secrets that the cluster stores are removed wherever they appear. So are the
values of your own tags and resources, the arguments of commands, BIOS values
that may be passwords, and text that has the form of a password or key. Comments,
the messages of changes, the owners of jobs, and the contents of overlays and
images are left out. Other names, addresses and serial numbers stay. A log can
hold a secret that Samara does not recognize, so read the archive before you
publish it.

If a controller is slow, add --pprof while it is. The archive then has profiles
of the CPU, the heap and the goroutines of all controllers, for go tool pprof.
They have the names of functions and counts, and nothing of the memory's
contents.`,
		Example: `  samara support-bundle
  samara support-bundle n017 --bmc --file n017.tar.gz
  samara support-bundle --pprof 10s`,
		ValidArgsFunction: a.completeNodes,
	}
	cmd.Flags().StringVar(&file, "file", "",
		"`path` of the archive, which is replaced, or - for standard output; default: samara-support-DATE-TIME.tar.gz")
	cmd.Flags().BoolVar(&b.withBMCs, "bmc", false, "log in to the BMCs of NODES, and add what they answer")
	cmd.Flags().BoolVar(&b.withComments, "comments", false, "keep comments and the messages of changes and operations")
	cmd.Flags().DurationVar(&b.pprof.Duration, "pprof", 0,
		"profile all controllers for this `duration`, from 1s to 1m, and add the profiles")
	refuseEmpty(cmd, "file")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := b.pprof.Check(); err != nil && cmd.Flags().Changed("pprof") {
			return fmt.Errorf("--pprof: %w", err)
		}
		if b.withBMCs && len(args) == 0 {
			return errors.New("--bmc needs the nodes whose BMCs to ask")
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if file == "-" && a.isTerminal(cmd.OutOrStdout()) {
			return usagef("support-bundle: standard output is a terminal; name a file, or use a pipe")
		}
		now := time.Now()
		folder := "samara-support-" + now.Format("20060102-150405")
		file = cmp.Or(file, folder+".tar.gz")
		b.app, b.selection, b.progress = a, joinArgs(args), a.newProgressBar(cmd)
		files, err := b.collect(cmd.Context())
		b.progress.close()
		if err != nil {
			return fmt.Errorf("support-bundle: %w", err)
		}
		write := func(w io.Writer) error { return writeArchive(w, folder, now, files) }
		if err := printWarnings(cmd, b.missing...); err != nil {
			return err
		}
		const advice = "Secrets were removed. Read the files before you publish them.\n"
		if file == "-" {
			a.ignoreFormat(cmd, "it is the archive")
			if err := write(cmd.OutOrStdout()); err != nil {
				return fmt.Errorf("support-bundle: %w; the output is incomplete, discard it", err)
			}
			return printAside(cmd, advice)
		}
		if err := atomicfile.Replace(file, 0o600, write); err != nil {
			return fmt.Errorf("support-bundle: %w", err)
		}
		return a.print(cmd, result{
			data: map[string]any{"file": file, "files": len(files), "missing": append([]string{}, b.missing...)},
			text: fmt.Sprintf("wrote %s with %s\n%s", file, count(len(files), "file"), advice),
		})
	}
	return cmd
}

// A bundle collects the files of a support bundle. A part that cannot be read is noted, and does not stop the others.
type bundle struct {
	app       *app
	selection string
	withBMCs  bool
	pprof     api.PprofRequest // zero for no profiles
	progress  *progressBar

	withComments bool

	files    []redact.File
	profiles []redact.File // they are binary and have no secrets, so they are not redacted
	missing  []string      // what could not be read, and why
}

// collect returns all files, without secrets.
func (b *bundle) collect(ctx context.Context) (files []redact.File, err error) {
	t, err := b.app.target()
	if err != nil {
		return nil, err
	}
	b.addJSON("client.json", map[string]string{"version": b.app.version, "go": runtime.Version(), "arch": runtime.GOARCH})
	if t.local() {
		b.addHost(ctx)
	}
	status, err := b.app.fetchStatus(ctx)
	if err != nil && (!t.local() || ctx.Err() != nil) {
		return nil, err
	}
	if err != nil {
		b.note("the cluster's state", err)
		b.missing = append(b.missing, "without a controller, only text that has the form of a secret can be removed")
		if b.pprof.Duration > 0 {
			b.note("the profiles of the controllers", errors.New("this one does not answer; ask another with --server"))
		}
		return redact.Files(ctx, b.withNotes(), nil)
	}
	b.addJSON("status.json", status)
	err = b.app.callWithoutTimeout(ctx, func(ctx context.Context, c *api.Client) error {
		// If the user or the controller cannot redact, fail before the work.
		if _, err := api.Redact.Call(ctx, c, api.RedactRequest{}, func(api.Progress) {}); err != nil {
			return err
		}
		if !status.Quorum {
			c.Consistency = fleet.Stale
		}
		if err := b.addCluster(ctx, c); err != nil {
			return err
		}
		b.progress.update(api.Progress{Step: "remove secrets"})
		if !b.withComments {
			b.files = redact.WithoutFreeText(b.files)
		}
		files, err = api.Redact.Call(ctx, c, api.RedactRequest{Files: b.withNotes()}, func(api.Progress) {})
		return err
	})
	return append(files, b.profiles...), err
}

// addHost adds what this machine knows without its controller.
func (b *bundle) addHost(ctx context.Context) {
	for name, source := range map[string]string{
		"os-release.txt": "/etc/os-release", "kernel.txt": "/proc/version", "serve.env.txt": "/etc/samara/serve.env",
	} {
		if content, err := os.ReadFile(source); err == nil { // only a package has serve.env
			b.addText("host/"+name, string(content))
		}
	}
	report, err := b.app.diagnose(ctx, controller.DoctorOptions{})
	if b.note("the findings of samara doctor", err); err == nil {
		b.addJSON("host/doctor.json", report)
	}
	ctx, cancel := context.WithTimeout(ctx, b.app.timeout)
	defer cancel()
	journal, err := exec.CommandContext(ctx, "journalctl", "--unit", "samara", "--lines", fmt.Sprint(bundleLines),
		"--output", "short-iso", "--no-pager").Output()
	switch {
	case err == nil:
		b.addText("host/journal.log", string(journal))
	case !errors.Is(err, exec.ErrNotFound):
		b.note("the journal", err)
	}
}

// addCluster adds what the controllers know. It fails only if the selection does.
func (b *bundle) addCluster(ctx context.Context, c *api.Client) error {
	nodes, err := b.chooseNodes(ctx, c)
	if err != nil {
		return err
	}
	if b.pprof.Duration > 0 {
		b.addProfiles(ctx, c)
	}
	gather(ctx, b, "cluster.json", getter(c, api.GetCluster))
	gather(ctx, b, "configuration.json", func(ctx context.Context) (any, error) { return c.Configuration(ctx, 0) })
	gather(ctx, b, "history.json", func(ctx context.Context) (any, error) { return c.History(ctx, api.HistoryQuery{}) })
	gather(ctx, b, "images.json", getter(c, api.ListImages))
	gather(ctx, b, "rollouts.json", getter(c, api.ListRollouts))
	gather(ctx, b, "operations.json", func(ctx context.Context) (any, error) { return c.Operations(ctx, "") })
	gather(ctx, b, "maintenance.json", getter(c, api.ListMaintenance))
	gather(ctx, b, "unknown-machines.json", getter(c, api.ListUnknown))
	gather(ctx, b, "webhooks.json", getter(c, api.ListWebhooks))
	gather(ctx, b, "sso.json", getter(c, api.GetSSO))
	gather(ctx, b, "kubernetes.json", getter(c, api.GetKubernetes))
	gather(ctx, b, "events.json", func(ctx context.Context) (any, error) {
		page, err := c.Events(ctx, api.EventQuery{Limit: bundleLines})
		return page.Events, err
	})
	logs, _ := readPart(ctx, b, "the logs of the controllers", getter(c, api.ControllerLogs))
	for _, log := range logs {
		if log.Error != "" {
			b.note("the log of controller "+log.ID, errors.New(log.Error))
		} else {
			b.addText("controllers/"+log.ID+".log", log.Text)
		}
	}
	for _, node := range nodes {
		b.addNode(ctx, c, node)
	}
	if b.withBMCs {
		recordings, err := api.RecordBMCs.Call(ctx, c, api.RecordRequest{Nodes: nodes}, b.progress.update)
		b.note("the answers of the BMCs", err)
		for _, r := range recordings {
			b.addJSON("nodes/"+r.Check.Node+"/bmc.json", r)
		}
	}
	return nil
}

// addProfiles adds the profiles of all controllers.
func (b *bundle) addProfiles(ctx context.Context, c *api.Client) {
	b.progress.update(api.Progress{Step: "profile", Note: "for " + b.pprof.Duration.String()})
	all, err := api.RecordPprof.Call(ctx, c, b.pprof, func(api.Progress) {})
	if errors.Is(err, fleet.ErrNoRoute) {
		err = errors.New("this controller's release records none; upgrade it, or ask another one with --server")
	}
	b.note("the profiles of the controllers", err)
	for _, one := range all {
		if one.Error != "" {
			b.note("the profiles of controller "+one.ID, errors.New(one.Error))
		}
		for _, kind := range slices.Sorted(maps.Keys(one.Profiles)) {
			name := "controllers/" + one.ID + "." + kind + ".pprof"
			b.profiles = append(b.profiles, redact.File{Name: name, Content: string(one.Profiles[kind])})
		}
	}
}

// chooseNodes adds the list of all nodes, and returns the names of those whose details the bundle gets.
func (b *bundle) chooseNodes(ctx context.Context, c *api.Client) ([]string, error) {
	nodes := gather(ctx, b, "nodes.json", c.Nodes)
	if b.selection != "" {
		limited, cancel := context.WithTimeout(ctx, b.app.timeout)
		defer cancel()
		var err error
		if nodes, err = c.ListNodes(limited, api.NodeQuery{Select: b.selection}); err != nil {
			return nil, err
		}
		if len(nodes) > bundleNodes {
			return nil, usagef("%s selects %d nodes; name at most %d", b.selection, len(nodes), bundleNodes)
		}
	}
	slices.SortStableFunc(nodes, func(m, n api.NodeView) int { return cmp.Compare(bundleRank(m), bundleRank(n)) })
	return namesOfNodes(nodes[:min(len(nodes), bundleNodes)]), nil
}

// bundleRank is lower for a node whose details are more likely to explain a bug.
func bundleRank(n api.NodeView) int {
	switch n.State {
	case nodestate.StateUnseen: // its timeline is empty
		return 2
	case nodestate.StateReady:
		return 1
	}
	return 0
}

// addNode adds the details of one node.
func (b *bundle) addNode(ctx context.Context, c *api.Client, node string) {
	dir := "nodes/" + node + "/"
	gather(ctx, b, dir+"explain.json", func(ctx context.Context) (any, error) {
		explanation, err := api.ExplainNode.Get(ctx, c, node)
		explanation.Settings = nil // they repeat the configuration as text, in which a secret is harder to find
		return explanation, err
	})
	gather(ctx, b, dir+"disks.json", func(ctx context.Context) (any, error) { return c.NodeDisks(ctx, node) })
	boots := gather(ctx, b, dir+"timeline.json", func(ctx context.Context) ([]fleet.Boot, error) {
		return api.ListBoots.Get(ctx, c, node)
	})
	for _, boot := range boots[:min(len(boots), 2)] { // the boot before the latest one may have crashed
		if boot.ID != "" {
			gather(ctx, b, dir+"log-"+boot.ID+".json", func(ctx context.Context) (any, error) {
				return c.Logs(ctx, node, boot.ID, "")
			})
		}
	}
	console, _ := readPart(ctx, b, dir+"console.log", func(ctx context.Context) (text []byte, err error) {
		err = c.ReadConsole(ctx, node, api.ConsoleQuery{Lines: bundleLines}, func(o api.ConsoleOutput) error {
			text = append(text, o.Text...)
			return nil
		})
		return text, err
	})
	if len(console) > 0 {
		b.addText(dir+"console.log", string(console))
	}
}

// gather adds what get returns as a JSON file, and returns it too.
func gather[T any](ctx context.Context, b *bundle, name string, get func(context.Context) (T, error)) T {
	v, ok := readPart(ctx, b, name, get)
	if ok {
		b.addJSON(name, v)
	}
	return v
}

// getter returns a function that gets the answer of an endpoint.
func getter[T any](c *api.Client, e api.Endpoint[api.None, T]) func(context.Context) (T, error) {
	return func(ctx context.Context) (T, error) { return e.Get(ctx, c) }
}

// readPart returns what get reads within --timeout. If that fails, it notes that the part is missing.
func readPart[T any](ctx context.Context, b *bundle, part string, get func(context.Context) (T, error)) (T, bool) {
	b.progress.update(api.Progress{Step: "collect", Note: part})
	ctx, cancel := context.WithTimeout(ctx, b.app.timeout)
	defer cancel()
	v, err := get(ctx)
	b.note(part, err)
	return v, err == nil
}

func (b *bundle) addText(name, content string) {
	b.files = append(b.files, redact.File{Name: name, Content: content})
}

func (b *bundle) addJSON(name string, v any) {
	content, err := json.Marshal(v)
	if b.note(name, err); err == nil {
		b.addText(name, string(content))
	}
}

// note records that a part is missing, unless err is nil.
func (b *bundle) note(part string, err error) {
	if err != nil {
		b.missing = append(b.missing, fmt.Sprintf("cannot read %s: %v", part, err))
	}
}

// withNotes returns the files, and one more that lists what is missing.
func (b *bundle) withNotes() []redact.File {
	if len(b.missing) == 0 {
		return b.files
	}
	return append(b.files, redact.File{Name: "missing.txt", Content: strings.Join(b.missing, "\n") + "\n"})
}

// writeArchive writes files below a folder, as a tar file with gzip. No text can control the terminal that shows it.
func writeArchive(w io.Writer, folder string, made time.Time, files []redact.File) error {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	for _, f := range files {
		if strings.HasSuffix(f.Name, ".json") {
			f.Content = string(escapeControls([]byte(f.Content), "json"))
		} else if !strings.HasSuffix(f.Name, ".pprof") {
			f.Content = printableLines(f.Content)
		}
		header := &tar.Header{Name: folder + "/" + f.Name, Mode: 0o600, Size: int64(len(f.Content)), ModTime: made}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.WriteString(archive, f.Content); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
