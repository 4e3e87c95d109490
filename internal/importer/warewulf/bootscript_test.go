package warewulf

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// A nodeCase is a site with a node n1, a field that n1 must have after the import, and a part of the report.
type nodeCase struct {
	profiles, node string            // in the flow style of YAML; n1 has the profiles a and b
	files          map[string]string // on the server; "-> TARGET" is a link
	field, want    string
	report         string
}

func (c nodeCase) run(t *testing.T) {
	dir := t.TempDir()
	files := map[string]string{
		"etc/warewulf/warewulf.conf": "ipaddr: 10.0.0.9\nnetmask: 255.255.255.0\n",
		"etc/warewulf/nodes.conf": fmt.Sprintf("nodeprofiles: {<<: {a: {}, b: {}}, %s}\n"+
			"nodes: {n1: {profiles: [a, b], %s}}\n", c.profiles, c.node),
	}
	maps.Copy(files, c.files)
	for name, text := range files {
		name = filepath.Join(dir, name)
		writeFile(t, name, text)
		if target, isLink := strings.CutPrefix(text, "-> "); isLink {
			if err := errors.Join(os.Remove(name), os.Symlink(target, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	site, err := Read(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	state, findings := importSite(t, newCluster(t), site, nil)
	n, err := state.Resolve("n1")
	if got := maps.Collect(n.Values())[c.field]; err != nil || got != c.want {
		t.Errorf("%s: got %q, %v, want %q", c.field, got, err, c.want)
	}
	var report strings.Builder
	if err := migrate.WriteReport(&report, findings); err != nil || !strings.Contains(report.String(), c.report) {
		t.Errorf("the report lacks %q: %v\n%s", c.report, err, &report)
	}
	importAgain(t, state, site)
}

func TestNodesKeepBootingTheirOwnDisks(t *testing.T) {
	const (
		named    = "Booted from their own disks:\n  node n1: local_boot"
		own      = "ipxe template: own"
		network  = "kernel --name kernel ${base}/kernel/${mac} || exit\nboot kernel\n"
		menu     = "choose x && goto ${x}\n:net\n" + network + ":disk\nsanboot --drive 0x80\n"
		unknown  = "may boot something other than the node's image, so the node gets local_boot"
		grubMenu = "set default={{ or .Tags.GrubMenuEntry \"net\" }}\nmenuentry a --id disk {\n exit\n}\n" +
			"menuentry b --id net {\n linux ${uri}&stage=kernel\n}\n"
	)
	grub := func(isUsed, text string) map[string]string {
		return map[string]string{
			"etc/warewulf/warewulf.conf": "warewulf: {grubboot: " + isUsed + "}", "etc/warewulf/" + grubScript: text,
		}
	}
	script := func(name, text string) map[string]string {
		return map[string]string{"etc/warewulf/ipxe/" + name + ".ipxe": "#!ipxe\n" + text}
	}
	for name, c := range map[string]nodeCase{
		"a chain": {
			node: own, files: script("own", "chain http://10.0.0.5/menu\n"), want: "true", report: unknown,
		},
		"a chain first": {
			files: script("default", "chain http://a/b\n"+network), want: "true", report: unknown,
		},
		"an installer": {
			files: script("default", "kernel ${x}/vmlinuz\nboot\n"), want: "true", report: unknown,
		},
		"a missing template":     {node: own, want: "true", report: unknown},
		"the image in a menu":    {node: "tags: {IPXEMenuEntry: net}", files: script("default", menu)},
		"GRUB exits":             {files: grub("true", "exit\n"), want: "true", report: named},
		"GRUB is not used":       {files: grub("false", "exit\n")},
		"GRUB chains":            {files: grub("true", "configfile (http,a)/b\n"), want: "true", report: unknown},
		"GRUB's default entry":   {files: grub("true", grubMenu)},
		"another entry of GRUB":  {node: "tags: {GrubMenuEntry: disk}", files: grub("true", grubMenu), want: "true"},
		"localdisk on the node":  {node: "ipxe template: localdisk", want: "true", report: named},
		"localdisk in a profile": {profiles: "a: {ipxe template: localdisk}", want: "true", report: named},
		"the node has another":   {profiles: "a: {ipxe template: localdisk}", node: "ipxe template: default", want: "false"},
		"a later profile has another": {
			profiles: "a: {ipxe template: localdisk}, b: {ipxe template: dracut}", want: "false",
		},
		"sanboot":           {node: own, files: script("own", "sanboot --no-describe --drive 0x80\n"), want: "true"},
		"exit":              {node: own, files: script("own", "echo boot from disk\nexit 1\n"), want: "true"},
		"a changed default": {files: script("default", "# kernel x\nexit\n"), want: "true", report: named},
		"exit on an error":  {node: own, files: script("own", network), report: "set the kernel arguments"},
		"a menu":            {node: own, files: script("own", menu), want: "true", report: unknown},
		"an entry of a menu": {
			node: "tags: {IPXEMenuEntry: disk}", files: script("default", menu), want: "true", report: named,
		},
		"iSCSI": {
			node: own, files: script("own", "sanboot iscsi:10.0.0.5::::iqn.x\n"), want: "true", report: "Not possible",
		},
	} {
		c.field = migrate.LocalBoot
		t.Run(name, c.run)
	}
}

func TestNodesKeepWhatTheyTookFromTheServer(t *testing.T) {
	const zone, server, lists = "tags.localtime", "tags.ntp_server", "a: {system overlay: [localtime, chrony]}"
	tokyo := map[string]string{"etc/localtime": "-> ../usr/share/zoneinfo/Asia/Tokyo"}
	for name, c := range map[string]nodeCase{
		"the time zone":       {profiles: lists, files: tokyo, field: zone, want: "Asia/Tokyo", report: "Asia/Tokyo"},
		"a runtime overlay":   {node: "runtime overlay: [localtime]", files: tokyo, field: zone, want: "Asia/Tokyo"},
		"without the overlay": {files: tokyo, field: zone},
		"a negated overlay":   {profiles: lists, node: "system overlay: [~localtime]", files: tokyo, field: zone},
		"the tag of an earlier profile": {
			profiles: "a: {tags: {localtime: UTC}}, b: {system overlay: [localtime]}", files: tokyo, field: zone, want: "UTC",
		},
		"an empty tag": {
			profiles: lists + ", b: {tags: {localtime: UTC}}", node: `tags: {localtime: ""}`, files: tokyo,
			field: zone, want: "Asia/Tokyo",
		},
		"a zone without its overlay": {
			node: "tags: {localtime: UTC}", report: "NODES --remove-runtime-overlay localtime",
		},
		"servers without their overlay": {
			profiles: "a: {tags: {ntp_servers: 10.0.0.7}}", report: "chrony --remove-runtime-overlay systemd.timesyncd",
		},
		"an unknown time zone": {profiles: lists, field: zone, report: "set their tag localtime"},
		"the time server":      {profiles: lists, field: server, want: "10.0.0.9", report: "ntp_server=10.0.0.9"},
		"other time servers":   {profiles: lists, node: "tags: {ntp_servers: 10.0.0.7}", field: server},
		"the NFS server": {
			files: map[string]string{"etc/warewulf/warewulf.conf": "WW_INTERNAL: 45\nipaddr: 10.0.0.9\n" +
				"nfs: {export paths: [{path: /home, mount: true}]}\n"},
			node: "container name: os", field: "resources.fstab",
			want: `[{"file":"/home","spec":"10.0.0.9:/home","vfstype":"nfs"}]`,
		},
	} {
		t.Run(name, c.run)
	}
}

func TestBootingOverInfiniBandIsReported(t *testing.T) {
	const ethernet = `e: {hwaddr: "52:54:00:00:00:02", ipaddr: 10.9.0.1}`
	for name, devices := range map[string]string{
		"by its type":     `i: {type: infiniband, hwaddr: "52:54:00:00:00:01", ipaddr: 10.0.0.1}`,
		"by its device":   `i: {device: ib0, ipaddr: 10.0.0.1}`,
		"by its address":  `i: {hwaddr: "00:02:c9:03:00:00:00:01", ipaddr: 10.0.0.1}`,
		"beside Ethernet": `i: {type: InfiniBand, ipaddr: 10.0.0.1}, ` + ethernet,
	} {
		t.Run(name, nodeCase{node: "network devices: {" + devices + "}", report: "n1: interface i is InfiniBand"}.run)
	}
}

func TestUnitsThatNeedWarewulfsClientAreReported(t *testing.T) {
	const image, overlay = "var/lib/warewulf/chroots/os/rootfs/", "var/lib/warewulf/overlays/site/rootfs/"
	for file, key := range map[string]string{
		overlay + "etc/systemd/system/a.service.d/b.conf": "Requires",
		image + "etc/systemd/system/a.service":            "BindsTo",
		image + "usr/lib/systemd/system/a.service":        "Requisite",
	} {
		files := map[string]string{file: "[Unit]\n" + key + "=b.service wwclient.service\n"}
		t.Run(key, nodeCase{node: "image name: os", files: files, report: file + ": the unit will not start"}.run)
	}
}
