//go:build system && long

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// brokenVersion is the last of the three versions of the image lab.
const brokenVersion = 3

// A site is three controllers, a control plane, and simulated nodes with the profile kubernetes.
type site struct {
	cluster *lab.Cluster
	asked   *lab.Controller
	kube    *lab.Kubernetes
	roots   *x509.CertPool
	crowd   *crowd.Crowd
	pods    *pods
	agents  sync.Map // the *client.Client of each node's last boot, by name

	lifetime func() context.Context // ends with the whole test, and not with one of its parts
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newSite returns a site whose nodes are up. Their kubelets send no heartbeats, so the control plane expects none.
func newSite(t *testing.T, config crowd.Config) *site {
	t.Helper()
	network, dir := lab.IPv4.NetworkFor(t, "samara-kubernetes")
	cluster, err := network.AddCluster(3, lab.Binary(t), dir)
	check(t, err)
	check(t, cluster.Form(t.Context(), "lab", ""))
	s := &site{cluster: cluster, asked: cluster.Controllers[0], roots: x509.NewCertPool(), lifetime: t.Context}
	for seed := range uint64(brokenVersion) {
		tar := filepath.Join(dir, "rootfs.tar")
		check(t, swarmlab.WriteRootfs(tar, 1<<20, seed))
		_, err := s.asked.Run(t.Context(), "image", "import", tar, "lab", "--stage")
		check(t, err)
	}
	s.kube, err = network.StartKubernetes(t.Context(), filepath.Join(dir, "kube"), t.Logf,
		"--node-monitor-grace-period=24h")
	check(t, err)
	ca, err := os.ReadFile(s.kube.CA)
	check(t, err)
	s.roots.AppendCertsFromPEM(ca)
	out, err := s.kube.RunPage(s.asked, "how-to/kubernetes.md#Give Samara a service account")
	if err != nil || strings.Contains(out, "account may") || strings.Contains(out, "expires") {
		t.Fatalf("the account of the manifest is refused, or warned of: %v\n%s", err, out)
	}
	s.sh(t, "samara profile add kubernetes --runtime-overlays samara.kubernetes --scheduler kubernetes")
	token := s.sh(t, `{ kubectl create serviceaccount kubelets
		kubectl create clusterrolebinding kubelets --clusterrole cluster-admin --serviceaccount default:kubelets; } >/dev/null
		kubectl create token kubelets --duration 24h`)
	s.pods = &pods{api: s.caller(token), byName: map[string]pod{}, running: map[string]bool{}}

	config.Image, config.Services = "lab", s.runKubelet
	config.Configure = func(_ int, n *fleet.Node) { n.Profiles = []string{"kubernetes"} }
	s.crowd, err = crowd.Open(t.Context(), cluster, config)
	check(t, err)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, run := range []func(context.Context){s.crowd.Run, s.pods.watch, s.pods.run} {
		running.Go(func() { run(t.Context()) })
	}
	check(t, s.crowd.WaitUp(t.Context()))
	return s
}

func (s *site) caller(token string, certificates ...tls.Certificate) caller {
	return caller{s.kube.Server, token, &http.Client{Transport: &http.Transport{
		DialContext:     s.kube.Host.Network.Dial,
		TLSClientConfig: &tls.Config{RootCAs: s.roots, Certificates: certificates},
	}}}
}

func (s *site) agent(node string) *client.Client {
	agent, _ := s.agents.Load(node)
	return agent.(*client.Client)
}

// try runs a script with samara and kubectl.
func (s *site) try(script string) (string, error) {
	out, err := s.kube.Shell(s.asked, script)
	return strings.TrimSpace(out), err
}

// sh is try for a script that must succeed.
func (s *site) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := s.try(script)
	check(t, err)
	return out
}

// fixes runs a command that a text suggests, in a script that has it in place of COMMAND.
func (s *site) fixes(t *testing.T, said, command, script string) {
	t.Helper()
	if !matches(said, command) {
		t.Fatalf("%q does not suggest %q", said, command)
	}
	s.sh(t, strings.Replace(script, "COMMAND", command, 1))
}

// matches reports whether a text has a pattern, wherever its lines are folded.
func matches(text, pattern string) bool {
	return regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(text), " "))
}

// want requires that the output of a script has a pattern, whether it succeeds or not.
func (s *site) want(t *testing.T, script, pattern string) {
	t.Helper()
	if got, _ := s.try(script); !matches(got, pattern) {
		t.Errorf("%s: want %q, got\n%s", script, pattern, got)
	}
}

// await waits until the output of a script has a pattern, and returns it.
func (s *site) await(t *testing.T, script, pattern string) (got string) {
	t.Helper()
	err := lab.PollEvery(t.Context(), time.Second, func(context.Context) (bool, string) {
		got, _ = s.try(script)
		return matches(got, pattern), got
	})
	if err != nil {
		state, _ := s.try("set +e; samara status; samara operation status; kubectl get nodes,pods,pdb -o wide | head -50")
		t.Fatalf("%s: want %q: %v\n%s", script, pattern, err, state)
	}
	return got
}

// awaitCount waits until a function returns a number.
func awaitCount(t *testing.T, what string, want int, count func() int) {
	t.Helper()
	check(t, lab.PollProgress(t.Context(), 2*time.Second, func(context.Context) (bool, int, string) {
		got := count()
		return got == want, got, fmt.Sprintf("%d of %d %s", got, want, what)
	}))
}

func (s *site) awaitReadyNodes(t *testing.T, want int) {
	t.Helper()
	awaitCount(t, "Nodes are Ready", want, func() int {
		out, _ := s.try("kubectl get nodes --no-headers")
		return strings.Count(out, " Ready ")
	})
}

// awaitRollout returns the latest rollout once it is as wanted, or runs no more.
func (s *site) awaitRollout(t *testing.T, wanted func(api.RolloutView) bool) (v api.RolloutView) {
	t.Helper()
	c := s.asked.Client()
	defer c.Close()
	check(t, lab.PollProgress(t.Context(), 200*time.Millisecond, func(ctx context.Context) (bool, int, string) {
		all, err := api.ListRollouts.Get(ctx, c)
		if err != nil {
			return false, 0, err.Error()
		}
		v = all[0]
		_, moved, _ := s.pods.result()
		for _, n := range v.Ready {
			moved += n
		}
		return v.State != fleet.RolloutRunning || wanted != nil && wanted(v), moved, fmt.Sprint(v.Ready, v.Waits, v.Stalled)
	}))
	return v
}

// apply creates objects.
func (s *site) apply(t *testing.T, manifests ...string) {
	t.Helper()
	_, err := s.kube.Kubectl(t.Context(), "---\n"+strings.Join(manifests, "\n---\n"), "apply", "-f", "-")
	check(t, err)
}

// workload returns a Deployment or a DaemonSet, with further fields for its spec and for that of its pods.
func workload(kind, app, spec, podSpec string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: %s, metadata: {name: %s}, spec: {selector: {matchLabels: {app: %[2]s}},
  template: {metadata: {labels: {app: %[2]s}}, spec: {containers: [{name: main, image: none}], %[4]s}}, %[3]s}}`,
		kind, app, spec, podSpec)
}

func budget(name, app string, minAvailable int) string {
	return fmt.Sprintf(`{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: %s},
  spec: {minAvailable: %d, selector: {matchLabels: {app: %s}}}}`, name, minAvailable, app)
}

// cordons prints a line for each Node that is cordoned or has Samara's annotation.
const cordons = `kubectl get nodes -o 'go-template={{range .items}}{{$why := ""}}` +
	`{{with .metadata.annotations}}{{$why = or (index . "samara-hpc.github.io/cordon") ""}}{{end}}` +
	`{{if or .spec.unschedulable $why}}{{.metadata.name}} {{.spec.unschedulable}} {{$why}}{{"\n"}}{{end}}{{end}}'`
