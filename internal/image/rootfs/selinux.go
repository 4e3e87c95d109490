package rootfs

import (
	"fmt"
	"io/fs"
	"regexp"

	"github.com/samara-hpc/samara/internal/image/selinux"
)

// maxPolicyFile is the size of the largest file of an SELinux policy that nodes read, in bytes.
const maxPolicyFile = 16 << 20

// ReadPolicyFile is a selinux.ReadFile.
func (t *Tree) ReadPolicyFile(name string) ([]byte, error) {
	if !t.Has(name) {
		return nil, fs.ErrNotExist
	}
	return t.Read(name[1:], maxPolicyFile)
}

// modeLine matches a line that is meant to set the mode.
var modeLine = regexp.MustCompile(`(?mi)^[ \t]*SELINUX[ \t]*=[^\r\n]*`)

// selinuxFlaws returns a flaw if the configuration tries to set the mode and libselinux finds none in it, or if it
// wants a policy that is missing.
func (t *Tree) selinuxFlaws() []Flaw {
	c, _ := selinux.LoadConfig(t.ReadPolicyFile) // the import reports an error when it labels the files
	text, _ := t.ReadPolicyFile(selinux.ConfigFile)
	if line := modeLine.Find(text); c.Mode == "" && line != nil {
		return []Flaw{{
			fmt.Sprintf("%s has %.80q, which sets no mode, so nodes do not enforce SELinux", selinux.ConfigFile, line),
			"write exactly SELINUX=enforcing, SELINUX=permissive or SELINUX=disabled",
		}}
	}
	if policy, err := c.Policy(t.ReadPolicyFile); !c.Wanted() || policy != nil || err != nil {
		return nil
	}
	effect := "nodes run without SELinux"
	if c.Mode == selinux.Enforcing { // mac_selinux_setup of systemd fails, and that is fatal
		effect = "nodes will not boot: systemd freezes if the kernel has started SELinux, " +
			"unless a kernel argument or an overlay changes the mode"
	}
	return []Flaw{{
		fmt.Sprintf("%s says %s, but %s has no policy, so %s", selinux.ConfigFile, c.Mode, c.Dir(), effect),
		"install selinux-policy-targeted or selinux-policy-default, correct SELINUXTYPE, or set SELINUX=disabled",
	}}
}
