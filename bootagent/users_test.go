package bootagent

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// A fakeProcess is a directory of /proc, in the format of proc_pid_status(5) and cgroups(7).
type fakeProcess struct {
	uid, parent, threads int
	state, cgroup        string
}

func (p fakeProcess) write(t *testing.T, root, pid string) {
	t.Helper()
	status := fmt.Sprintf("Name:\tx\nState:\t%s (x)\nPPid:\t%d\nUid:\t%d\t%[3]d\t%[3]d\t%[3]d\nThreads:\t%d\n",
		p.state, p.parent, p.uid, p.threads)
	writeBelow(t, root, "proc/"+pid+"/status", status)
	writeBelow(t, root, "proc/"+pid+"/cgroup", "0::"+p.cgroup+"\n")
}

func writeBelow(t *testing.T, root, name, text string) {
	t.Helper()
	name = filepath.Join(root, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestWhichProcessesAreThoseOfUsers(t *testing.T) {
	const (
		scheduler, daemon = 20, 21
		service           = "/system.slice/some.service"
		manager           = "/user.slice/user-1000.slice/user@1000.service"
	)
	for name, c := range map[string]struct {
		process   fakeProcess
		loginDefs string
		want      bool
	}{
		"a job":                       {fakeProcess{1000, scheduler, 1, "R", service}, "", true},
		"a service of a user":         {fakeProcess{1000, 1, 1, "S", service}, "", true},
		"a large id from LDAP":        {fakeProcess{1876400012, 1, 1, "S", "/"}, "", true},
		"a rootless container":        {fakeProcess{100000, 1, 1, "S", manager + "/user.slice/a.scope"}, "", true},
		"a system account":            {fakeProcess{998, 1, 1, "S", service}, "", false},
		"a login with a low id":       {fakeProcess{600, 1, 1, "S", "/user.slice/user-600.slice/s.scope"}, "", true},
		"a low UID_MIN":               {fakeProcess{600, 1, 1, "S", "/"}, "SYS_UID_MIN 201\nUID_MIN\t 500\n", true},
		"a UID_MIN in a comment":      {fakeProcess{600, 1, 1, "S", "/"}, "# UID_MIN 500\n", false},
		"a high UID_MIN":              {fakeProcess{1500, 1, 1, "S", "/"}, "UID_MIN 5000\n", true},
		"a dynamic user":              {fakeProcess{61200, 1, 1, "S", service}, "", false},
		"a daemon of nobody":          {fakeProcess{65534, 1, 1, "S", service}, "", false},
		"a child of that daemon":      {fakeProcess{65534, daemon, 1, "S", service}, "", false},
		"a job of nobody":             {fakeProcess{65534, scheduler, 1, "R", service}, "", true},
		"a login with a dynamic id":   {fakeProcess{61200, 1, 1, "S", "/user.slice/s.scope"}, "", true},
		"a zombie":                    {fakeProcess{1000, 1, 1, "Z", "/"}, "", false},
		"a zombie whose threads live": {fakeProcess{1000, 1, 4, "Z", "/"}, "", true},
		"a stopped job":               {fakeProcess{1000, 1, 1, "T", "/"}, "", true},
		"systemd --user":              {fakeProcess{1000, 1, 1, "S", manager + "/init.scope"}, "", false},
		"its bus":                     {fakeProcess{1000, 1, 1, "S", manager + "/session.slice/d.service"}, "", false},
		"a unit that it runs":         {fakeProcess{1000, 1, 1, "S", manager + "/app.slice/a.service"}, "", true},
	} {
		root := t.TempDir()
		writeBelow(t, root, "etc/login.defs", c.loginDefs)
		fakeProcess{0, 1, 1, "S", service}.write(t, root, fmt.Sprint(scheduler))
		fakeProcess{65534, 1, 1, "S", service}.write(t, root, fmt.Sprint(daemon))
		c.process.write(t, root, "30")
		if got := isUserProcess(filepath.Join(root, "proc"), "30", firstUserID(root)); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestNoScanIsNoEvidenceExceptOnAPeer(t *testing.T) {
	w := userWatch{machine: &machine{root: t.TempDir(), owned: true}}
	w.scan()
	if got := reportOf(w.addTo).UserProcesses; got != nil {
		t.Errorf("without /proc: got %v, want no value", *got)
	}
	w.machine.owned = false
	if got := reportOf(w.addTo).UserProcesses; got == nil || *got {
		t.Errorf("a peer: got %v, want false", got)
	}
}
