//go:build system

package bootagent

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/selinux"
)

func TestPolicyIsChosenByFilesAndKernel(t *testing.T) {
	config := func(text string) []fleet.NodeFile {
		return []fleet.NodeFile{{Path: selinux.ConfigFile, Content: []byte(text), Mode: 0o644}}
	}
	absent := func(name string) []fleet.NodeFile { return []fleet.NodeFile{{Path: name, Type: fleet.TypeAbsent}} }
	for name, c := range map[string]struct {
		overlay                []fleet.NodeFile
		args                   string
		notStarted, unlabelled bool
		want, obstacle         string
	}{
		"as the image says":        {want: "enforcing"},
		"enforcing=0":              {args: "enforcing=0", want: "permissive"},
		"permissive by an overlay": {overlay: config("SELINUX=permissive"), want: "permissive"},
		"disabled by an overlay":   {overlay: config("SELINUX=disabled"), want: "none"},
		"no SELinux":               {overlay: absent("/etc/selinux"), want: "none"},
		"selinux=0":                {args: "selinux=0", notStarted: true, want: "none"},
		"another security module":  {notStarted: true, want: "none", obstacle: "security=selinux"},
		"no labels":                {unlabelled: true, want: "none", obstacle: "import it again"},
		"no loader":                {overlay: absent("/sbin/load_policy"), want: "none", obstacle: "policycoreutils"},
		"no such policy": {
			overlay: config("SELINUX=enforcing\nSELINUXTYPE=mls"), want: "none", obstacle: "no policy in /etc/selinux/mls",
		},
	} {
		t.Run(name, func(t *testing.T) {
			root := tree(t, map[string]string{
				"etc/selinux/config": "SELINUX=enforcing", "etc/selinux/targeted/policy/policy.33": "x", "sbin/load_policy": "x",
			})
			err := os.Chmod(root+"/sbin/load_policy", 0o755)
			if err == nil && !c.unlabelled {
				err = unix.Setxattr(root+"/etc", selinux.Attribute, []byte("system_u:object_r:etc_t:s0"), 0)
			}
			a := agentOn(t, root)
			if err == nil {
				err = bootFiles(a, c.overlay)
			}
			if err != nil {
				t.Fatal(err)
			}
			p, err := choosePolicy(a.files.root, root, !c.notStarted, strings.Fields(c.args))
			got := map[bool]string{true: "enforcing", false: "permissive"}[p.enforces]
			if p == (policy{}) {
				got = "none"
			}
			if got != c.want || (err == nil) != (c.obstacle == "") || !strings.Contains(fmt.Sprint(err), c.obstacle) {
				t.Errorf("got %s, %v; want %s, %q", got, err, c.want, c.obstacle)
			}
		})
	}
}
