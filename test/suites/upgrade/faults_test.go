//go:build system && long

package upgrade

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// beforeQuarantines is 0.4.0, the last release that quarantines no node by default.
var beforeQuarantines = release{commit: "9bb9f18b", format: 18}

// A wornSite has controllers and real agents of that release. The machines of the agents are directories.
type wornSite struct {
	*lab.Cluster
	dir, agent string
	rack       *lab.Rack
	nodes      int
}

// A wear is what is wrong with a machine.
type wear struct {
	unit, mount string // that has failed, and that is missing
	dimm        bool
}

func TestNoNodeLeavesServiceAtAnUpgrade(t *testing.T) {
	s := newWornSite(t)
	worn := map[string]wear{
		"sound": {}, "unit": {unit: "backup.service"}, "mount": {mount: "/opt"}, "dimm": {dimm: true},
		"all": {unit: "backup.service", mount: "/apps", dimm: true}, "uncounted": {dimm: true},
	}
	// As in a cluster that an earlier release has made, faults of hardware do not count for on_fault.
	run(t, s.Controllers[0], "cluster", "set", "--hardware-faults", "off")
	for node, w := range worn {
		s.boot(t, node, w)
	}
	run(t, s.Controllers[0], "node", "set", "uncounted", "--on-fault", "quarantine")
	s.wantInService(t, worn)

	exported := filepath.Join(s.dir, "site.yaml")
	text := strings.Replace(run(t, s.Controllers[0], "export"), "cluster:\n", "cluster:\n  hardware_faults: false\n", 1)
	must(t, os.WriteFile(exported, []byte(text), 0o600))

	for _, c := range s.Controllers {
		c.Binary = lab.Binary(t)
		must(t, c.Restart(t.Context()))
		must(t, s.WaitWhole(t.Context()))
		s.wantInService(t, worn)
	}

	run(t, s.Controllers[0], "apply", "-f", exported, "--yes")

	t.Log("a fault after the upgrade quarantines a node with an old agent; the old faults have lasted longer by then")
	s.boot(t, "late", wear{mount: "/home"})
	eventually(t, func(context.Context) error {
		_, err := os.Stat(filepath.Join(s.dir, "late", "drained"))
		return err
	})
	s.wantInService(t, worn)
	status := run(t, s.Controllers[0], "problem", "list")
	for _, want := range []string{"node-quarantined", "backup.service", "/opt", "DIMM A2"} {
		if !strings.Contains(status, want) {
			t.Errorf("the problems lack %q:\n%s", want, status)
		}
	}
	var cluster struct{ Format int }
	must(t, s.Controllers[0].Ask(t.Context(), &cluster, "status"))
	if cluster.Format != beforeQuarantines.format {
		t.Errorf("the cluster is at format %d, want %d", cluster.Format, beforeQuarantines.format)
	}
}

func newWornSite(t *testing.T) *wornSite {
	network, dir := newNetwork(t, "worn")
	source := lab.RepositoryPath("test/suites/upgrade/testdata/peer")
	command := fmt.Sprintf("cp -r %q cmd/peer && go build -o bin/samara ./cmd/peer", source)
	s := &wornSite{dir: dir, agent: buildAs(t, "peer", beforeQuarantines.commit, command)}
	var err error
	s.Cluster, err = network.AddCluster(3, beforeQuarantines.binary(t), dir)
	must(t, err)
	must(t, s.Form(t.Context(), "worn", ""))
	s.rack, err = network.AddRack(1)
	must(t, err)
	tar := filepath.Join(dir, "rootfs.tar")
	must(t, swarmlab.WriteRootfs(tar, 1<<10, 0))
	run(t, s.Controllers[0], "image", "import", tar, image)
	return s
}

// boot adds a node and starts its agent. The node has a profile of its own, so that no limit spares it.
func (s *wornSite) boot(t *testing.T, node string, w wear) {
	t.Helper()
	s.nodes++
	host, err := s.rack.AddNode(s.nodes)
	must(t, err)
	c, dir := s.Controllers[0], filepath.Join(s.dir, node)
	run(t, c, "profile", "add", node, "--repair", "--drain", "touch "+filepath.Join(dir, "drained"))
	run(t, c, "node", "add", node, "--profile", node, "--mac", host.MAC, "--ip", host.Address.String(), "--image", image)
	files := fstest.MapFS{"proc/self/mountinfo": {}, "run/systemd/system/present": {}}
	systemctl := "#!/bin/sh\n"
	if w.unit != "" {
		systemctl += "echo " + w.unit + " loaded failed failed\n"
	}
	files["bin/systemctl"] = &fstest.MapFile{Data: []byte(systemctl), Mode: 0o755}
	if w.mount != "" {
		files["etc/fstab"] = &fstest.MapFile{Data: []byte("files:/export " + w.mount + " nfs nofail\n")}
	}
	must(t, os.CopyFS(dir, files))

	var script string
	eventually(t, func(ctx context.Context) (err error) {
		url := fmt.Sprintf("http://%s:%d/boot/%s", c.Host.Address, fleet.DefaultPorts.Boot, host.MAC)
		if script, err = host.Output(ctx, "curl", "-sSf", url); err == nil && !strings.Contains(script, "imgargs") {
			return fmt.Errorf("%s gets this script: %s", node, script)
		}
		return err
	})
	if w.dimm {
		s.storeFault(t, node, host, script)
	}
	_, line, _ := strings.Cut(script, "imgargs vmlinuz ")
	line, _, _ = strings.Cut(line, " || ")
	// The agent gets the systemctl of its machine. It shares the kernel of the test, so it lacks the capability to reboot.
	const withSystemctl = `mount -t overlay -o "lowerdir=$0/bin:/usr/bin" overlay /usr/bin && exec "$@"`
	_, err = lab.StartProcess("agent of "+node, dir+".log", host.Command(
		"unshare", "--mount", "--propagation", "private", "sh", "-c", withSystemctl, dir,
		"setpriv", "--bounding-set=-sys_boot", "--inh-caps=-sys_boot", s.agent, line, lab.Port, dir))
	must(t, err)
}

// storeFault has an earlier boot of a machine report a failed DIMM, which the agent then takes over.
func (s *wornSite) storeFault(t *testing.T, node string, host *lab.Host, script string) {
	t.Helper()
	dimm := fleet.Fault{Kind: fleet.FaultHardware, Name: "DIMM A2", Reason: "has an uncorrected error"}
	dimm.Hardware = fleet.HardwareError{ID: "earlier.1", Code: "memory-uncorrected", Class: fleet.ClassPerson, Slot: "A2"}
	report := fleet.Report{
		Phases:  []fleet.PhaseReport{{Phase: fleet.PhaseAgent}, {Phase: fleet.PhaseReady}},
		Health:  fleet.HealthReport{Compared: true},
		Notices: []fleet.Fault{dimm},
	}
	var e lab.Enrollment
	eventually(t, func(ctx context.Context) (err error) {
		if _, err = host.RequestLease(ctx); err == nil {
			e, err = host.Enroll(ctx, script, host.MAC)
		}
		return err
	})
	agent := client.New(e.Config)
	defer agent.Close()
	eventually(t, func(ctx context.Context) error {
		var answer fleet.ReportResponse
		err := agent.Call(ctx, client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Body: report}, &answer)
		if err == nil && len(answer.Faults.Open) == 0 {
			return fmt.Errorf("the fault of %s is not stored", node)
		}
		return err
	})
}

// wantInService waits until the agents have reported all their faults twice more, so that they have had an answer.
// None may have been quarantined or drained.
func (s *wornSite) wantInService(t *testing.T, worn map[string]wear) {
	t.Helper()
	c := s.Controllers[0]
	for range 2 {
		last := map[string]fleet.Boot{}
		for node := range worn {
			last[node], _, _ = c.Boot(t.Context(), node) // any report is newer than none
		}
		for node, w := range worn {
			eventually(t, func(ctx context.Context) error {
				b, _, err := c.Boot(ctx, node)
				if _, drained := os.Stat(filepath.Join(s.dir, node, "drained")); drained == nil || b.Health.Failure != "" {
					t.Fatalf("%s has left service: %+v", node, b.Health)
				}
				found := fmt.Sprint(b.Faults, b.Notices)
				hasAll := strings.Contains(found, w.unit) && strings.Contains(found, w.mount) &&
					strings.Contains(found, "DIMM") == w.dimm
				isReady := b.Health.Checks != "" && b.IsReady(b.LastSeen)
				if err == nil && (!hasAll || !isReady || !b.LastSeen.After(last[node].LastSeen)) {
					return fmt.Errorf("%s has no new report of a ready boot with its faults: %v %s", node, b.Progress().Phase, found)
				}
				return err
			})
		}
	}
}
