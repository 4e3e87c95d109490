package warewulf

import (
	"fmt"
	"strings"
	"testing"
)

func TestFilesThatTheImportDoesNotUseAreReported(t *testing.T) {
	const data, image = "var/lib/warewulf/", "var/lib/warewulf/chroots/os/rootfs/"
	for file, want := range map[string]string{
		"etc/warewulf/new.conf":                       "/etc/warewulf: the import does not use new.conf",
		"etc/warewulf/nodes.d/more.conf":              "/etc/warewulf: the import does not use nodes.d",
		data + "kernel/6.1/vmlinuz":                   "/var/lib/warewulf: the import does not use kernel",
		data + "chroots/other/rootfs/init":            "/chroots: the import does not use other",
		data + "overlays/.hidden/etc/a":               "/overlays: the import does not use .hidden",
		image + "etc/warewulf/image_exit.sh":          "/rootfs/etc/warewulf: the import does not use image_exit.sh",
		image + "warewulf/init.d/50-own":              "/warewulf/init.d: the import does not use 50-own",
		"usr/share/warewulf/bmc/own.tmpl":             "/usr/share/warewulf: the import does not use bmc",
		image + "etc/warewulf/excludes":               "",
		data + "overlays/site/rootfs/etc/a":           "",
		data + "provision/overlays/n1/__SYSTEM__.img": "",
		data + "chroots/os/run/" + emptyDirectory:     "",
	} {
		site := readFiles(t, map[string]string{
			"etc/warewulf/nodes.conf": "nodes: {n1: {image name: os}}", image + "init": "", file: "",
			"usr/share/warewulf/overlays/issue/rootfs/etc/a": "",
		})
		got := site.Unused(nil)
		if !strings.Contains(fmt.Sprint(got), want) || len(got) != min(len(want), 1) {
			t.Errorf("%s: got %v, want %q", file, got, want)
		}
	}
}
