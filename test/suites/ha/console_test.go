//go:build system

package ha

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// A screen has what a program has printed.
type screen struct {
	mu  sync.Mutex
	out bytes.Buffer
}

func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(p)
}

func (s *screen) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.String()
}

// TestControllersLogAConsole kills the controller that has a console while somebody reads it.
func TestControllersLogAConsole(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-console")
	heads := s.form(t, 3)
	var conn *net.UDPConn
	err := s.network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: lab.OwnAddress.AsSlice(), Port: 623})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	bmc, err := ipmi.StartAs(conn, personality.OpenBMC) // which frees a console only on request
	if err != nil {
		t.Fatal(err)
	}
	defer bmc.Close()
	heads[0].samara(t, "node", "add", "n1", "--mac", "52:54:00:00:00:01", "--ipmiaddr", lab.OwnAddress.String(), "--ipmiuser", "admin", "--ipmipass", "secret", "--ipmiconsole")
	log := func(at *head) string {
		t.Helper()
		return at.samara(t, "console", "n1", "--log")
	}
	logged := func(at *head, words ...string) string {
		t.Helper()
		var got string
		eventually(t, fmt.Sprintf("%q in the log", words), func() (bool, string) {
			got = log(at)
			rest, ok := got, true
			for _, w := range words {
				_, rest, ok = strings.Cut(rest, w)
				if !ok {
					break
				}
			}
			return ok, got
		})
		return got
	}
	logged(heads[0], "console connected")
	bmc.Print("booting\r\n")
	logged(heads[1], "booting")

	var owner *head
	var others []*head
	for _, h := range heads {
		if exists(t, filepath.Join(h.Dir, "consoles", "log", "n1")) {
			owner = h
		} else {
			others = append(others, h)
		}
	}
	if owner == nil || len(others) != 2 {
		t.Fatalf("%d controllers have no log of the console, want 2", len(others))
	}
	// The reader begins at the owner.
	reader := s.network.Command(s.binary, "console", "n1", "--read-only", "--identity", filepath.Join(heads[0].Dir, "admin"),
		"--server", fmt.Sprintf("%s,%s,%s", owner.Host.Address, others[0].Host.Address, others[1].Host.Address))
	var seen screen
	reader.Stdout, reader.Stderr = &seen, &seen
	if err := reader.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = reader.Process.Kill(); _ = reader.Wait() }()
	sees := func(text string) {
		t.Helper()
		eventually(t, "the reader to see "+text, func() (bool, string) { return strings.Contains(seen.String(), text), seen.String() })
	}
	sees("booting")
	bmc.Print("line 1\r\n")
	sees("line 1")

	owner.Kill()
	killed := time.Now()
	sees("] console connected\r\nbooting\r\nline 1\r\n[samara head")
	t.Logf("another controller has the console after %s", time.Since(killed).Round(100*time.Millisecond))
	bmc.Print("line 2\r\n")
	sees("line 2")
	if got := seen.String(); strings.Count(got, "line 1") != 1 || strings.Count(got, "console connected") != 2 || strings.Contains(got, owner.Host.ID+"] console lost") {
		t.Errorf("the reader saw %q", got)
	}
	for _, h := range others {
		if got := logged(h, "console connected", "line 2"); strings.Contains(got, "line 1") {
			t.Errorf("the log has what only the dead controller knows: %s", got)
		}
	}

	// What each of the controllers has logged is one log.
	owner.serve(t)
	logged(others[0], "console connected", "booting", "line 1", "console connected", "line 2", "console closed", "console connected")
	bmc.Print("line 3\r\n")
	sees("line 3")
	if got := seen.String(); strings.Count(got, "line 2") != 1 {
		t.Errorf("the reader saw a line twice: %q", got)
	}

	client := others[0].Client()
	defer client.Close()
	n, err := client.Node(context.Background(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	settings.Observe(t, n.Node, "bmc.console", "true")
	for _, h := range heads {
		if found, err := h.LogSays("secret"); err != nil || found {
			t.Errorf("the log of %s has the BMC's password: %t, %v", h.Host.ID, found, err)
		}
	}
	_, err = api.WriteConsole.Call(t.Context(), client, api.ConsoleInput{Text: []byte("root\r")}, "n1")
	if err != nil || bmc.Console.TXString() != "root\r" {
		t.Errorf("input by any controller: %v, and the machine got %q", err, bmc.Console.TXString())
	}
}
