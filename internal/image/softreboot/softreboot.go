// Package softreboot decides whether systemd can restart a running node in another image, without a new kernel
// (systemd-soft-reboot.service(8)). Controllers use it to choose a method, and the agent to check the next root.
//
// Functions take a root as an fs.FS that follows symbolic links within the root, absolute ones too.
package softreboot

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// Target is the unit that systemd has from version 254 on.
const Target = "usr/lib/systemd/system/soft-reboot.target"

// Init is the program that a soft reboot starts. It must be a link to systemd.
const Init = "/sbin/init"

// ErrOtherInit means that a boot would start another init than a soft reboot does, which is always systemd.
var ErrOtherInit = errors.New("a soft reboot cannot start the next init")

// CheckSetting returns ErrOtherInit if a node's setting init rules out a soft reboot.
func CheckSetting(init string) error {
	if init != "" && init != Init {
		return fmt.Errorf("%w: the node's setting init is %s", ErrOtherInit, init)
	}
	return nil
}

// CheckInit returns ErrOtherInit if the init of a root rules out a soft reboot into it, and another error if the root
// cannot be read. A legacy soft reboot, which leaves a systemd older than 254, can start any version of systemd.
func CheckInit(root fs.FS, legacy bool) error {
	needed := Target
	if legacy {
		needed = Init[1:]
	}
	if _, err := fs.Stat(root, needed); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: the image has no /%s", ErrOtherInit, needed)
	} else if err != nil {
		return err
	}
	program, err := rootpath.Follow(Init, func(at string) (string, error) {
		target, _ := fs.ReadLink(root, at[1:]) // it fails for all but links
		return target, nil
	})
	if err != nil || path.Base(program) != "systemd" {
		return fmt.Errorf("%w: the image's %s is no link to systemd", ErrOtherInit, Init)
	}
	return nil
}

// CompareModules returns an error unless both roots have the same files, byte for byte, for each module that the kernel
// of that release has loaded. Libraries such as NVIDIA's work only with their own version of the driver.
func CompareModules(running, next fs.FS, release string, loaded []string) error {
	have, err := moduleDigests(running, release, loaded)
	if err != nil {
		return fmt.Errorf("the running image: %w", err)
	}
	want, err := moduleDigests(next, release, loaded)
	if err != nil {
		return fmt.Errorf("the next image: %w", err)
	}
	for _, name := range loaded {
		if !slices.Equal(have[name], want[name]) {
			return fmt.Errorf("the next image has another kernel module %s", name)
		}
	}
	return nil
}

// moduleDigests returns the SHA-256 of the files that modules.dep(5) lists for some modules, by name. It is an error if
// one has none. A module has several if the image has several versions of a driver, as Debian allows for NVIDIA's.
func moduleDigests(root fs.FS, release string, names []string) (map[string][]fleet.Digest, error) {
	var listed []byte
	dir := kmod.Dir(root, release)
	if dir != "" {
		var err error
		if listed, err = fs.ReadFile(root, dir+"/modules.dep"); err != nil {
			return nil, err
		}
	}
	digests := map[string][]fleet.Digest{}
	for line := range strings.Lines(string(listed)) {
		file, _, _ := strings.Cut(line, ":")
		name, isOwn := kmod.Name(file), strings.HasPrefix(file, "kernel/")
		if !path.IsAbs(file) {
			file = "/" + dir + "/" + file
		}
		file = path.Clean(file)[1:]
		if !isOwn && !slices.Contains(names, name) { // only a vendor's package renames the file of a module
			name = nameIn(root, file)
		}
		if !slices.Contains(names, name) {
			continue
		}
		digest, err := hashFile(root, file)
		if err != nil {
			return nil, fmt.Errorf("kernel module %s: %w", name, err)
		}
		digests[name] = append(digests[name], digest)
	}
	for _, name := range names {
		if digests[name] == nil {
			return nil, fmt.Errorf("it has no file of the kernel module %s, which is loaded", name)
		}
	}
	return digests, nil
}

// nameIn returns the name under which the kernel loads a file: nvidia for Debian's nvidia-current.ko. It is "" for a
// file that cannot be read, so that a loaded module which has no other file prevents the soft reboot.
func nameIn(root fs.FS, file string) string {
	content, err := kmod.ReadFile(root, file)
	if err != nil {
		return ""
	}
	info, _ := kmod.ParseInfo(content)
	return info.Name
}

func hashFile(root fs.FS, file string) (fleet.Digest, error) {
	f, err := root.Open(file)
	if err != nil {
		return fleet.Digest{}, err
	}
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return fleet.Digest(sum.Sum(nil)), errors.Join(err, f.Close())
}
