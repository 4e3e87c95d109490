package bootagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/stage1"
)

// The roles of the test binary in a machine made of namespaces: what prepares the machine, PID 1 of the initramfs, the
// agent, and the image's init.
const (
	makerName = "@test-maker"
	pid1Name  = "@test-pid1"
	imageInit = "/sbin/init"
)

// roleOf returns what a process with that argv[0] does in such a machine, nil for a test run.
func roleOf(argv0 string) func() int {
	return map[string]func() int{makerName: roleMaker, pid1Name: rolePID1, stage1.ChildName: roleAgent, imageInit: roleInit}[argv0]
}

// roleMaker makes a tmpfs with an initramfs in it the root of this mount namespace, and executes its init.
func roleMaker() int {
	packed, dir := os.Args[1], os.Args[2]
	root := filepath.Join(dir, "initramfs")
	self, err := os.ReadFile("/proc/self/exe")
	do := func(what string, e error) {
		if err == nil && e != nil {
			err = fmt.Errorf("%s: %w", what, e)
		}
	}
	do("descriptors", unix.CloseRange(3, 1<<20, unix.CLOSE_RANGE_CLOEXEC)) // whatever the test was started with
	do("private", unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	do("mkdir", os.Mkdir(root, 0o755))
	do("tmpfs", unix.Mount("tmpfs", root, "tmpfs", 0, ""))
	for _, dir := range []string{"/dev", "/proc", "/sys", "/run"} {
		do("mkdir", os.Mkdir(root+dir, 0o755))
	}
	do("bind /dev", unix.Mount("/dev", root+"/dev", "", unix.MS_BIND, ""))
	do("proc", unix.Mount("proc", root+"/proc", "proc", 0, ""))
	do("sysfs", unix.Mount("sysfs", root+"/sys", "sysfs", 0, ""))
	do("run", unix.Mount("tmpfs", root+"/run", "tmpfs", 0, ""))
	do("init", os.WriteFile(root+"/init", self, 0o755))
	image, readErr := os.ReadFile(packed)
	do("image", readErr)
	do("work", errors.Join(os.MkdirAll(root+workDir, 0o700), os.WriteFile(root+workDir+"/image", image, 0o400)))
	do("old", os.Mkdir(root+"/old", 0o755))
	do("chdir", os.Chdir(root))
	do("pivot", unix.PivotRoot(".", "old"))
	do("chdir", os.Chdir("/"))
	do("detach", unix.Unmount("/old", unix.MNT_DETACH))
	if err == nil {
		err = syscall.Exec("/init", []string{pid1Name, "single"}, os.Environ())
	}
	fmt.Println("maker:", err)
	return 1
}

func rolePID1() int {
	s := &stage1.Supervisor{Log: quietLog(), Args: os.Args[1:], Env: os.Environ()}
	s.Run()
	return 1
}

// roleAgent dies once, asks to switch before it has mounted the image, and then afterwards.
func roleAgent() int {
	fail := func(err error) int { fmt.Println("agent:", err); return 1 }
	if _, err := os.Stat("/run/died"); err != nil {
		_ = os.WriteFile("/run/died", nil, 0o600)
		_ = unix.Kill(os.Getpid(), unix.SIGKILL)
	}
	fmt.Println("agent: the one before", os.Args[1])
	pid1, err := stage1.NewSupervisorClient()
	if err != nil {
		return fail(err)
	}
	fmt.Println("agent:", pid1.SwitchRoot(context.Background(), imageInit))
	for range 2 { // the second after what a failed attempt left
		if err := mountRoot(workDir+"/image", stage1.NewRoot); err != nil {
			return fail(err)
		}
	}
	root, err := os.Open(stage1.NewRoot)
	if err != nil {
		return fail(err)
	}
	if err := pid1.SwitchRoot(context.Background(), imageInit); err != nil {
		return fail(err)
	}
	out := os.NewFile(uintptr(must(unix.Dup(1))), "out")
	unix.CloseOnExec(int(out.Fd()))
	if err := stage1.FollowRoot(root); err != nil {
		return fail(err)
	}
	proof, err := os.ReadFile("/proof")
	fmt.Fprintf(out, "agent: sees %s %v\n", proof, err)
	return 0
}

func must(fd int, err error) int {
	if err != nil {
		return -1
	}
	return fd
}

// roleInit prints what the image's init has, after the agent exited.
func roleInit() int {
	var status unix.WaitStatus
	_, err := unix.Wait4(-1, &status, 0, nil)
	fmt.Println("init: pid", os.Getpid(), "args", os.Args, "env", os.Environ(), "agent", status.ExitStatus(), err)
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	fmt.Printf("init: mounts %v\n%s", err, mounts)
	fmt.Println("init: write", os.WriteFile("/etc-new", []byte("x"), 0o600))
	fds, _ := os.ReadDir("/proc/self/fd")
	for _, fd := range fds {
		to, err := os.Readlink("/proc/self/fd/" + fd.Name())
		if len(fd.Name()) > 1 || fd.Name() > "2" {
			inherited := err == nil && !strings.HasPrefix(to, "anon_inode:") && !strings.HasPrefix(to, "/proc/")
			fmt.Println("init: inherited", inherited, to)
		}
	}
	return 0
}
