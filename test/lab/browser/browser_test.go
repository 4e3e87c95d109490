//go:build system && long

package browser_test

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/browser"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestScriptReachesTheLab(t *testing.T) {
	runner, err := browser.Open(t.Context(), t.Logf)
	check(t, err)
	network, err := lab.NewNetwork(lab.TestNetworkName("samara-browser"), false)
	check(t, err)
	t.Cleanup(func() { check(t, network.Close()) })
	listener, err := network.Listen(netip.AddrPortFrom(lab.OwnAddress, 0))
	check(t, err)
	defer listener.Close()
	hello := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html><span>hello</span>") }
	go func() { _ = http.Serve(listener, http.HandlerFunc(hello)) }() // until the listener is closed
	sleep, err := lab.StartProcess("sleep", filepath.Join(t.TempDir(), "log"), network.Command("sleep", "infinity"))
	check(t, err)
	pid, err := sleep.PID()
	check(t, err)

	env := []string{"PAGE=http://" + listener.Addr().String(), "SAMARA=" + lab.Binary(t), fmt.Sprint("PID=", pid.Number)}
	check(t, runner.Test(t.Context(), network.Namespace, env, t.Output(), "testdata/rig.test.js"))
	<-sleep.Done()
	if runner.Run(t.Context(), network.Namespace, nil, io.Discard, "--eval", "process.exit(1)") == nil {
		t.Error("a script that fails returns no error")
	}
}
