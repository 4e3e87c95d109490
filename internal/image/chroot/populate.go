package chroot

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// inert are the flags of a file system without programs and devices.
const inert = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// populate adds what commands have in a container (OCI runtime specification, "Default Filesystems", "Default Devices"
// and "Dev symbolic links"). Nothing of it starts a service, or is a disk of this machine. The image as it was is in
// /run/image.
func (s *Session) populate(hostname string) error {
	s.ignored = []string{
		"dev", "proc", "run", "sys", "tmp", // nodes mount file systems there
		"etc/resolv.conf", "etc/machine-id", // each node gets its own
		"usr/sbin/policy-rc.d",
		"var/cache/apt", "var/lib/apt/lists", "var/cache/dnf", "var/cache/libdnf5", "var/cache/yum", "var/cache/zypp",
		// rpm writes these even for a query.
		"var/lib/rpm/rpmdb.sqlite-shm", "usr/lib/sysimage/rpm/rpmdb.sqlite-shm", "var/lib/rpm/.dbenv.lock",
		"var/lib/rpm/__db.001", "var/lib/rpm/__db.002", "var/lib/rpm/__db.003",
	}
	for _, dir := range []string{"dev", "proc", "run/image", "run/lock/subsys", "sys", "etc", "usr/sbin"} {
		if err := s.root.MkdirAll(s.resolve(dir), 0o755); err != nil {
			return err
		}
	}
	for _, dir := range []string{"tmp", "run/lock"} {
		dir = s.resolve(dir)
		if err := errors.Join(s.root.MkdirAll(dir, 0o755), s.root.Chmod(dir, 0o777|fs.ModeSticky)); err != nil {
			return err
		}
	}
	mtab := path.Join(s.resolve("etc"), "mtab")
	if s.root.Symlink("../proc/self/mounts", mtab) == nil { // unless the image has one
		s.ignored = append(s.ignored, mtab)
	}
	resolv, err := readOptional(os.ReadFile("/etc/resolv.conf"))
	if err != nil {
		return err
	}
	return errors.Join(s.populateDev(), s.populateSys(), s.mount(imageDir, "run/image", "", unix.MS_BIND, ""),
		s.replace("etc/resolv.conf", resolv, 0o644), s.addHosts(hostname),
		s.replace("usr/sbin/policy-rc.d", "#!/bin/sh\nexit 101\n", 0o755)) // forbids Debian's invoke-rc.d to start services
}

// readOptional returns the result of reading a file that need not exist.
func readOptional(text []byte, err error) (string, error) {
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

func (s *Session) populateDev() error {
	if err := s.mount("tmpfs", "dev", "tmpfs", unix.MS_NOSUID, "mode=755"); err != nil {
		return err
	}
	dev, err := s.root.Open(s.resolve("dev"))
	if err != nil {
		return err
	}
	defer func() { _ = dev.Close() }()
	defer unix.Umask(unix.Umask(0))
	at := int(dev.Fd())
	for name, number := range map[string][2]uint32{ // Documentation/admin-guide/devices.txt of Linux
		"null": {1, 3}, "zero": {1, 5}, "full": {1, 7}, "random": {1, 8}, "urandom": {1, 9}, "tty": {5, 0},
	} {
		if err := unix.Mknodat(at, name, unix.S_IFCHR|0o666, int(unix.Mkdev(number[0], number[1]))); err != nil {
			return fmt.Errorf("create /dev/%s: %w", name, err)
		}
	}
	for name, target := range map[string]string{
		"fd": "/proc/self/fd", "stdin": "/proc/self/fd/0", "stdout": "/proc/self/fd/1", "stderr": "/proc/self/fd/2",
		"ptmx": "pts/ptmx",
	} {
		if err := unix.Symlinkat(target, at, name); err != nil {
			return fmt.Errorf("create /dev/%s: %w", name, err)
		}
	}
	const terminals = "newinstance,ptmxmode=0666,mode=0620,gid=5" // the group tty of all distributions
	return errors.Join(
		unix.Mkdirat(at, "pts", 0o755), s.mount("devpts", "dev/pts", "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, terminals),
		unix.Mkdirat(at, "shm", 0o755), s.mount("shm", "dev/shm", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"))
}

// populateSys makes /sys a directory of its own, with the directories of sysfs in it, read-only. rpm sets the owner and
// the mode of /sys for its package filesystem: a read-only sysfs refuses that, and a writable one is this machine's.
func (s *Session) populateSys() error {
	if err := unix.Mount("sysfs", sysDir, "sysfs", unix.MS_RDONLY|inert, ""); err != nil {
		return fmt.Errorf("mount sysfs: %w", err)
	}
	dirs, err := os.ReadDir(sysDir)
	if err != nil {
		return err
	}
	if err := s.mount("tmpfs", "sys", "tmpfs", inert, "mode=555"); err != nil {
		return err
	}
	for _, dir := range dirs {
		target := s.resolve("sys/" + dir.Name())
		if err := s.root.Mkdir(target, 0o755); err != nil {
			return err
		}
		if dir.Name() == "firmware" || !dir.IsDir() {
			continue // installers of boot loaders must not take this machine's firmware for that of nodes
		}
		if err := s.mount(sysDir+"/"+dir.Name(), target, "", unix.MS_BIND, ""); err != nil {
			return err
		}
	}
	return nil
}

// hostsMark ends the lines that addHosts adds.
const hostsMark = " # of the machine that runs samara\n"

// addHosts adds the names that this machine knows, and the host name of commands, to /etc/hosts. Unlike resolv.conf,
// that file is a part of the image, which commands may change.
func (s *Session) addHosts(hostname string) error {
	machine, err := readOptional(os.ReadFile("/etc/hosts"))
	if err != nil {
		return err
	}
	name := s.resolve("etc/hosts")
	text, err := readOptional(s.root.ReadFile(name))
	if err != nil {
		return err
	}
	s.hosts.text = text
	if info, err := s.root.Stat(name); err == nil {
		s.hosts.time = info.ModTime()
	} else if name != path.Join(s.resolve("etc"), "hosts") {
		return nil // a link to something that only nodes have
	}
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	var added strings.Builder
	for line := range strings.Lines(machine + "\n127.0.0.1 localhost " + hostname) {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line != "" {
			added.WriteString(line + hostsMark)
		}
	}
	return s.root.WriteFile(name, []byte(text+added.String()), 0o644)
}

// A hostsFile is the /etc/hosts of the image.
type hostsFile struct {
	text string
	time time.Time // of its last change; zero if there is no such file
}

// removeHosts removes what addHosts has added, and keeps what commands have changed.
func (s *Session) removeHosts() error {
	name := s.resolve("etc/hosts")
	text, err := readOptional(s.root.ReadFile(name))
	if err != nil || !strings.Contains(text, hostsMark) {
		return err
	}
	var kept strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasSuffix(line, hostsMark) {
			kept.WriteString(line)
		}
	}
	switch text = kept.String(); {
	case text != s.hosts.text && text != s.hosts.text+"\n":
		return s.root.WriteFile(name, []byte(text), 0o644)
	case s.hosts.time.IsZero():
		return s.root.Remove(name)
	}
	return errors.Join(s.root.WriteFile(name, []byte(s.hosts.text), 0o644),
		s.root.Chtimes(name, time.Time{}, s.hosts.time))
}

// replace writes a file in place of whatever has its name.
func (s *Session) replace(name, text string, mode fs.FileMode) error {
	name = path.Join(s.resolve(path.Dir(name)), path.Base(name))
	if err := s.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.root.WriteFile(name, []byte(text), mode)
}

// resolve follows the symlinks in a name as a command would, for which an absolute one begins at the image's root.
// The name need not exist. One with a loop keeps a link, and so cannot be opened.
func (s *Session) resolve(name string) string {
	resolved, _ := rootpath.Follow(name, func(at string) (string, error) {
		target, _ := s.root.Readlink("." + at)
		return target, nil
	})
	return path.Clean("." + resolved)
}

// mount mounts a file system on a name in the root of commands. A symlink in the image cannot lead it elsewhere.
func (s *Session) mount(source, target, kind string, flags uintptr, options string) error {
	at, err := s.root.OpenFile(s.resolve(target), unix.O_PATH, 0)
	if err != nil {
		return err
	}
	defer func() { _ = at.Close() }()
	if err := unix.Mount(source, fdPath(at), kind, flags, options); err != nil {
		return fmt.Errorf("mount %s on /%s in the image: %w", source, target, err)
	}
	return nil
}

func fdPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// Bind shows commands a file or directory of this machine.
func (s *Session) Bind(source, target string, readOnly bool) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	if target = s.resolve(target); target == "." {
		return errors.New("its target is the root of the image: name a directory in it")
	}
	if info.IsDir() {
		err = s.root.MkdirAll(target, 0o755)
	} else if err = s.root.MkdirAll(path.Dir(target), 0o755); err == nil {
		var f *os.File
		if f, err = s.root.OpenFile(target, os.O_CREATE, 0o644); err == nil {
			err = f.Close()
		}
	}
	if err != nil {
		return err
	}
	s.ignored = append(s.ignored, target)
	if !readOnly {
		return s.mount(source, target, "", unix.MS_BIND|unix.MS_REC, "")
	}
	// What is mounted below the source is left out: it would stay writable.
	return errors.Join(s.mount(source, target, "", unix.MS_BIND, ""),
		s.mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
}
