// Package selinux reads the SELinux configuration of a root filesystem as libselinux does, and finds the label that its
// policy gives a file. It only reads files, so the machine that it runs on may have another policy, or none.
package selinux

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// Attribute is the extended attribute that holds the label of a file.
const Attribute = "security.selinux"

// ConfigFile is selinux_config(5).
const ConfigFile = "/etc/selinux/config"

// A ReadFile returns the file with an absolute name in a root filesystem. Its error wraps fs.ErrNotExist if there is
// none.
type ReadFile func(name string) ([]byte, error)

// optional returns "" for a file that does not exist.
func (read ReadFile) optional(name string) (string, error) {
	content, err := read(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read %s: %w", name, err)
	}
	return string(content), nil
}

// A Mode is a value of SELINUX in ConfigFile.
type Mode string

// The modes. Without any, a policy that exists is loaded and not enforced.
const (
	Enforcing  Mode = "enforcing"
	Permissive Mode = "permissive"
	Disabled   Mode = "disabled"
)

// A Config is what ConfigFile says.
type Config struct {
	Mode Mode   // "" if it has none
	Type string // the name of the policy, such as targeted
}

// LoadConfig reads ConfigFile, which need not exist. The first valid mode counts, and the last type.
func LoadConfig(read ReadFile) (Config, error) {
	text, err := read.optional(ConfigFile)
	c := Config{Type: "targeted"}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, "=")
		value = strings.TrimSpace(value)
		if strings.EqualFold(strings.TrimLeft(key, " \t"), "SELINUXTYPE") {
			c.Type = value
		}
		for _, m := range [...]Mode{Enforcing, Permissive, Disabled} {
			if key == "SELINUX" && c.Mode == "" && strings.HasPrefix(strings.ToLower(value), string(m)) {
				c.Mode = m
			}
		}
	}
	return c, err
}

// Wanted reports whether the configuration asks for SELinux.
func (c Config) Wanted() bool { return c.Mode == Enforcing || c.Mode == Permissive }

// Enforces reports whether a boot with these kernel arguments enforces the policy.
func (c Config) Enforces(args []string) bool {
	enforces := c.Mode == Enforcing
	for _, arg := range args {
		if value, ok := strings.CutPrefix(arg, "enforcing="); ok {
			n, _ := strconv.ParseInt(value, 0, 64) // what is no number means 0
			enforces = n != 0
		}
	}
	return enforces && c.Mode != Disabled
}

// Dir returns the directory of the policy.
func (c Config) Dir() string { return path.Join("/etc/selinux", c.Type) }

// The versions of the format of policies. Linux 6.12 reads 15 to 33.
const (
	oldestVersion = 15
	newestVersion = 50
)

// Policy returns the compiled policy in the newest format that the root has, or nil if it has none.
func (c Config) Policy(read ReadFile) ([]byte, error) {
	for version := newestVersion; version >= oldestVersion; version-- {
		name := fmt.Sprintf("%s/policy/policy.%d", c.Dir(), version)
		switch policy, err := read(name); {
		case err == nil:
			return policy, nil
		case !errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
	}
	return nil, nil
}

// Loaders returns where distributions have load_policy(8).
func Loaders() []string {
	return []string{"/usr/sbin/load_policy", "/sbin/load_policy", "/usr/bin/load_policy"}
}
