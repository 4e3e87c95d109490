//go:build system

package chroot

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// applets gives an image all programs of busybox but mount.
const applets = `for a in $(busybox --list); do [ $a = mount ] || [ -e bin/$a ] || ln -s busybox bin/$a; done`

func TestCommandsHaveWhatAContainerHas(t *testing.T) {
	defer unix.Umask(unix.Umask(0o077))
	sys, err := os.Stat("/sys")
	must(t, err)
	s := open(t, applets, "mkdir -p var usr/bin; ln -s /run/lock var/lock; ln -s /usr/bin usr/sbin")
	for script, want := range map[string]string{
		"echo in | cat /dev/stdin":                              "in",
		"echo out >/dev/stdout; echo err >/dev/stderr":          "out\nerr",
		"echo fd | cat /dev/fd/3 3<&0":                          "fd",
		"test -e /proc/1/fd/3 || echo closed":                   "closed",
		"exec 3<>/dev/ptmx; ls /dev/pts":                        "0\nptmx",
		"touch /var/lock/subsys/x /dev/shm/x; ls /dev/shm":      "x",
		"stat -c %a /tmp /dev/shm /run/lock /dev/null /dev":     "1777\n1777\n1777\n666\n755",
		"chown 0:0 /sys /proc; chmod 755 /sys /proc; echo done": "done",
		"cat /sys/class/mem/null/dev; ls /sys/firmware":         "1:3",
		"grep -cE ' /(sys/devices|proc/sys) .* ro,' /etc/mtab":  "2",
		"grep -c ' / / ' /proc/self/mountinfo":                  "1",
		"grep -c '^127.0.0.1 localhost debian ' /etc/hosts":     "1",
		"umask":                              "0022",
		"/usr/sbin/policy-rc.d || echo $?":   "101",
		"unshare -U true && echo namespaces": "namespaces",
	} {
		if out, err := s.run(t, "set -e; "+script); err != nil || out != want+"\n" {
			t.Errorf("%s: got %q, %v, want %q", script, out, err, want)
		}
	}
	if now, err := s.root.Stat("sys"); err != nil || os.SameFile(now, sys) {
		t.Errorf("commands have the /sys of this machine: %v", err)
	}
	s.wantResult(t, "", "", "")
}

func TestBindsFollowTheLinksOfTheImage(t *testing.T) {
	s := open(t, "mkdir -p var/opt; ln -s /var/opt opt; ln -s ../../../var/new up; ln -s / top; ln -s /loop loop")
	shown := t.TempDir()
	file := filepath.Join(shown, "file")
	must(t, os.WriteFile(file, []byte("shown\n"), 0o644))
	must(t, errors.Join(s.Bind(shown, "/opt/src", true), s.Bind(shown, "/up/a", false), s.Bind(file, "/top/opt/f", true)))
	if out, err := s.run(t, "cat /var/opt/src/file /var/new/a/file /opt/f"); out != strings.Repeat("shown\n", 3) {
		t.Errorf("%v, %q", err, out)
	}
	for _, target := range []string{"/top", "/..", "/loop/a"} {
		if err := s.Bind(shown, target, true); err == nil {
			t.Errorf("a bind on %s succeeds", target)
		}
	}
	s.wantResult(t, "", "", "")
}

func TestOnlyWhatCommandsChangeInHostsIsKept(t *testing.T) {
	const has = "printf '::1 own' >etc/hosts; touch -t 202001010000 etc/hosts"
	for name, c := range map[string]struct{ image, command, added, changed, want string }{
		"untouched": {has, "true", "", "", "::1 own"},
		"appended":  {has, "echo ::2 new >>/etc/hosts", "", "etc/hosts", "::1 own\n::2 new\n"},
		"edited":    {has, "busybox sed -i s/own/other/ /etc/hosts", "", "etc/hosts", "::1 other\n"},
		"replaced":  {has, "echo ::2 new >/etc/hosts", "", "etc/hosts", "::2 new\n"},
		"created":   {"", "echo ::2 new >>/etc/hosts", "etc/hosts", "", "::2 new\n"},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t, c.image)
			if out, err := s.run(t, c.command); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			s.wantResult(t, c.added, c.changed, "")
			if got, err := s.root.ReadFile("etc/hosts"); string(got) != c.want {
				t.Errorf("got %q, %v, want %q", got, err, c.want)
			}
		})
	}
}

func TestStreamsOfEveryKindCanBeOpenedByName(t *testing.T) {
	s := open(t, applets)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	near, far := os.NewFile(uintptr(pair[0]), "near"), os.NewFile(uintptr(pair[1]), "far")
	_, err = io.WriteString(near, "one\n") // and no end of the input
	must(t, err)
	c := s.Command(t.Context(), "sh", "-c", "head -n 1 /dev/stdin; echo two >/dev/stderr; echo three >/dev/stdout")
	c.Env, c.Stdin, c.Stdout, c.Stderr = []string{"PATH=/bin"}, far, log, log
	must(t, errors.Join(c.Run(), near.Close(), far.Close(), log.Close()))
	if got, err := os.ReadFile(log.Name()); string(got) != "one\ntwo\nthree\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestTheTerminalIsTheConsole(t *testing.T) {
	s := open(t, applets)
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(t, err)
	must(t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	must(t, err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	must(t, err)
	var out strings.Builder
	c := s.Command(t.Context(), "tty")
	c.Env, c.Stdin, c.Stdout = []string{"PATH=/bin"}, terminal, &out
	if err := errors.Join(c.Run(), terminal.Close(), master.Close()); err != nil || out.String() != "/dev/console\n" {
		t.Errorf("got %q, %v", &out, err)
	}
}

func TestAShellThatCannotStart(t *testing.T) {
	for image, want := range map[string]error{
		"rm bin/sh": fs.ErrNotExist,
		"rm bin/sh; echo for another processor >bin/sh; chmod +x bin/sh": unix.ENOEXEC,
	} {
		t.Run(want.Error(), func(t *testing.T) {
			if _, err := open(t, image).run(t, "true"); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}
