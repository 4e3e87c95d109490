//go:build system

package image

import (
	"archive/tar"
	"bytes"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/image/selinux"
)

const (
	policyDir    = "./etc/selinux/targeted/"
	contextsFile = policyDir + "contexts/files/file_contexts"
	kernelConfig = "./boot/config-" + testRelease
	anySquashfs  = "\nCONFIG_SQUASHFS=m\nCONFIG_SQUASHFS_ZSTD=y\n"
)

// enforcing returns an image with a small policy, in which these files replace others.
func enforcing(more ...tarFile) []tarFile {
	return slices.Concat(bootable(), []tarFile{
		{name: "./etc/selinux/config", text: "SELINUX=enforcing\nSELINUXTYPE=targeted\n"},
		{name: policyDir + "policy/policy.33", text: "compiled"},
		{name: contextsFile, text: "/.* default_t\n/ -d root_t\n/etc(/.*)? etc_t\n/proc -d <<none>>\n" +
			"/sbin -l bin_t\n/usr/sbin/mkfs -- fsadm_exec_t\n"},
		{name: "./usr/sbin/load_policy", text: "program"},
	}, more)
}

func TestImportLabelsByTheImagesPolicy(t *testing.T) {
	const container = "system_u:object_r:container_file_t:s0"
	attributes := map[string]string{"SCHILY.xattr.security.selinux": container, "SCHILY.xattr.user.note": "kept"}
	files := enforcing(
		tarFile{name: "./.autorelabel"},
		tarFile{name: "./proc", flag: tar.TypeDir, records: attributes},
		tarFile{name: "./usr/sbin/a", text: "one program", records: attributes},
		tarFile{name: "./usr/sbin/mkfs", flag: tar.TypeLink, link: "./usr/sbin/a"},
	)
	for name, c := range map[string]struct {
		files []tarFile
		want  map[string]string
	}{
		"with a policy": {files, map[string]string{
			".": "root_t\x00", "etc/hostname": "etc_t\x00", "sbin": "bin_t\x00", "proc": "root_t\x00",
			"usr/sbin/a": "default_t\x00", "usr/sbin/mkfs": "fsadm_exec_t\x00", ".autorelabel": "missing",
		}},
		"without one": {without(files, "/selinux/"), map[string]string{
			".": "", "etc/hostname": "", "usr/sbin/a": container, "usr/sbin/mkfs": container, ".autorelabel": "",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			store := openStore(t)
			res, err := Import(t.Context(), store, bytes.NewReader(ordered(t, c.files)), Options{})
			must(t, err)
			fsys, err := Open(t.Context(), store, res.Root.Digest)
			must(t, err)
			defer fsys.Close() //nolint:errcheck // only read
			for name, want := range c.want {
				xattrs, err := fsys.Xattrs(name)
				got := xattrs[selinux.Attribute]
				if err != nil {
					got = "missing"
				}
				if got != want {
					t.Errorf("%s has the label %q (%v), want %q", name, got, err, want)
				}
			}
			content, err := fs.ReadFile(fsys, "usr/sbin/mkfs")
			if xattrs, _ := fsys.Xattrs("usr/sbin/mkfs"); string(content) != "one program" || xattrs["user.note"] != "kept" {
				t.Errorf("the hard link has the content %q (%v) and the attributes %q", content, err, xattrs)
			}
		})
	}
}

func TestImportSaysWhatSELinuxLacks(t *testing.T) {
	const labelled = "the files got the labels of the image's SELinux policy targeted"
	withKernel := func(config string) []tarFile {
		return enforcing(tarFile{name: kernelConfig, text: anySquashfs + config + "\n"})
	}
	const both = "CONFIG_SECURITY_SELINUX=y\nCONFIG_SECURITY_APPARMOR=y\n"
	disabled := tarFile{name: "./etc/selinux/config", text: "SELINUX=disabled\n"}
	mode := func(line string) []tarFile { return enforcing(tarFile{name: disabled.name, text: line + "\n"}) }
	confining := tarFile{name: policyDir + "policy/policy.33", text: "kernel_generic_helper_t"}
	cure := tarFile{name: "./var/lib/selinux/targeted/active/modules/400/permissive_kernel_t/cil"}
	for name, c := range map[string]struct {
		files []tarFile
		want  []string // a part of each message
	}{
		"no SELinux":              {bootable(), nil},
		"disabled":                {append(withKernel(""), disabled), []string{labelled}},
		"disabled, and no policy": {append(bootable(), disabled), nil},
		"no policy":               {without(enforcing(), "policy.33"), []string{"no policy, so nodes will not boot"}},
		"no rules":                {without(enforcing(), "file_contexts"), []string{"semodule --noreload --build"}},
		"no loader":               {without(enforcing(), "load_policy"), []string{labelled, "install policycoreutils"}},
		"permissive, and no policy": {
			without(mode("SELINUX=permissive"), "policy.33"), []string{"so nodes run without SELinux"},
		},
		"an unknown mode": {mode("SELINUX=enforced"), []string{labelled, `"SELINUX=enforced", which sets no mode`}},
		"a quoted mode":   {mode(`SELINUX="enforcing"`), []string{labelled, "sets no mode"}},
		"blanks":          {without(mode("SELINUX = enforcing"), "policy.33"), []string{"sets no mode"}},
		"a comment":       {mode("# SELINUX=enforced"), []string{labelled}},
		"a directory for rules": {
			enforcing(tarFile{name: contextsFile + ".local", flag: tar.TypeDir}),
			[]string{"get no SELinux labels: read " + contextsFile[1:] + ".local"},
		},
		"a bad rule": {
			enforcing(tarFile{name: contextsFile + ".local", text: "\n/opt(?=x) opt_t\n"}),
			[]string{labelled, "file_contexts.local:2: "},
		},
		"a confined agent":         {enforcing(confining), []string{labelled, "confine kernel_t"}},
		"the module against that":  {enforcing(confining, cure), []string{labelled}},
		"a kernel without SELinux": {withKernel(""), []string{labelled, "has no SELinux"}},
		"SELinux first":            {withKernel(both + `CONFIG_LSM="yama,smack,selinux,apparmor"`), []string{labelled}},
		"AppArmor first": {
			withKernel(both + `CONFIG_LSM="yama,apparmor,selinux"`), []string{labelled, "security=selinux"},
		},
		"AppArmor in an old kernel": {
			withKernel(both + `CONFIG_DEFAULT_SECURITY="apparmor"`), []string{labelled, "security=selinux"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			res, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, c.files)), Options{})
			must(t, err)
			got := slices.DeleteFunc(append(res.Notes, res.Warnings...), func(w string) bool {
				return !strings.Contains(strings.ToLower(w), "selinux")
			})
			if !slices.EqualFunc(got, c.want, strings.Contains) {
				t.Errorf("got the messages %q, want those with %q", got, c.want)
			}
		})
	}
}
