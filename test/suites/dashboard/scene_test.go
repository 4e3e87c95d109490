//go:build system

// Package dashboard_test drives the dashboard of real controllers with Chromium. The Go tests set up the cluster, and
// the scripts beside them do what a user does.
package dashboard_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/browser"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A scene is a cluster, and a network from which a browser reaches it.
type scene struct {
	*lab.Cluster
	network *lab.Network
	dir     string
}

func newScene(t *testing.T, controllers int) *scene {
	t.Helper()
	return newSceneOn(t, lab.IPv4, controllers)
}

func newSceneOn(t *testing.T, family lab.Family, controllers int) *scene {
	t.Helper()
	network, dir := family.NetworkFor(t, "samara-dashboard")
	cluster, err := network.AddCluster(controllers, lab.Binary(t), dir)
	check(t, err)
	cluster.Controllers[0].Bin = filepath.Join(dir, "bin")
	check(t, cluster.Form(t.Context(), "lab", ""))
	return &scene{cluster, network, dir}
}

func (s *scene) samara(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.Controllers[0].Run(t.Context(), args...)
	check(t, err)
	return out
}

// The node whose boot fails. It has a profile and a BMC.
const (
	failingIndex = 2
	failingNode  = "c0002"
)

// boot imports two versions of the image rocky, the second with a newer openssl, and switches simulated nodes on.
// The failing node has text in its reason, its comment and its console.
func (s *scene) boot(t *testing.T, config crowd.Config, text string) *crowd.Crowd {
	t.Helper()
	for seed := range uint64(2) {
		tar := filepath.Join(s.dir, "rootfs.tar")
		check(t, swarmlab.WriteRootfs(tar, 16<<20, seed))
		status := fmt.Appendf(nil, "Package: openssl\nStatus: install ok installed\nVersion: 1:3.0.%d-1\n", seed)
		dir := t.TempDir()
		check(t, os.CopyFS(dir, fstest.MapFS{"var/lib/dpkg/status": {Data: status}}))
		check(t, exec.CommandContext(t.Context(), "tar", "-rf", tar, "-C", dir, "var").Run())
		s.samara(t, "image", "import", tar, "rocky", "--stage")
	}
	config.Image = "rocky"
	config.Failure = func(node int, _ fleet.ImageRef) (fleet.Phase, string) {
		if node%1000 != failingIndex {
			return "", ""
		}
		return fleet.PhaseVerified, "mount /scratch: " + text
	}
	nodes, err := crowd.Open(t.Context(), s.Cluster, config)
	check(t, err)

	var conn *net.UDPConn
	bmcAddress := s.network.Family.Address(254)
	check(t, s.network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", &net.UDPAddr{IP: bmcAddress.AsSlice(), Port: 623})
		return err
	}))
	bmc, err := ipmi.Start(conn)
	check(t, err)
	t.Cleanup(bmc.Close)
	s.samara(t, "profile", "add", "compute", "--ipmiuser", "admin", "--ipmipass", "secret", "--kernel-arg", "quiet")
	s.samara(t, "node", "set", failingNode, "--profile", "compute", "--ipmiaddr", bmcAddress.String(),
		"--ipmiconsole", "--comment", text, "-m", text)
	check(t, lab.PollLasting(t.Context(), func(context.Context) (bool, string) {
		bmc.Print("\x1b[1;31m[FAILED]\x1b[0m " + text + "\r\n") // lost until a controller has opened the console
		log := s.samara(t, "console", failingNode, "--log")
		return strings.Contains(log, text), log
	}))

	var running sync.WaitGroup
	running.Go(func() { nodes.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return nodes
}

// browse runs scripts. They find the scene in the environment: see scene.js.
func (s *scene) browse(t *testing.T, env []string, scripts ...string) {
	t.Helper()
	type controller struct {
		Socket  string `json:"socket"`
		Address string `json:"address"`
		PID     int    `json:"pid"`
	}
	var controllers []controller
	for _, c := range s.Controllers {
		pid, err := c.Process().PID()
		check(t, err)
		controllers = append(controllers, controller{c.Socket, c.Host.Address.String(), pid.Number})
	}
	encoded, err := json.Marshal(controllers)
	check(t, err)
	runner, err := browser.Open(t.Context(), t.Logf)
	check(t, err)
	env = append(env, "SAMARA="+lab.Binary(t), fmt.Sprintf("CONTROLLERS=%s", encoded))
	for _, script := range scripts {
		if err := runner.Test(t.Context(), s.network.Namespace, env, t.Output(), script); err != nil {
			t.Error(err)
		}
	}
}
