package warewulf

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// everyKey are files with the keys of all releases, and with some that none has. No value is a default.
var everyKey = map[string]string{
	"warewulf.conf": `
comment: text
ipaddr: 10.1.0.9
netmask: 255.255.0.0
network: 10.2.0.0
fqdn: old.example.org
ipaddr6: 2001:db8::9
prefixlen6: 64
ipv6net: 2001:db8::/48
warewulf: {port: 1, tls port: 2, secure: true, secure files: true, tls: true, update interval: 5, syslog: true,
  autobuild overlays: true, host overlay: true, datastore: /data, grubboot: true, systemd name: w, unknown: 1}
api: {enabled: true}
dhcp: {enabled: true, template: static, range start: 10.2.0.100, range end: 10.2.0.199, systemd name: d,
  range6 start: "2001:db8::100", range6 end: "2001:db8::1ff", unknown: 1}
tftp: {tftproot: /tftp}
nfs:
  enabled: true
  systemd name: n
  exports: [/old]
  export paths: [{path: /home, mount: true, mount options: ro, unknown: 1}]
  unknown: 1
ssh: {key types: [rsa]}
image mounts: [{source: /a}]
container mounts: [{source: /b}]
paths: {bindir: /bin}
wwclient: {port: 987}
unknown: 1
`,
	"nodes.conf": `
nodeprofiles:
  unused: {asset key: a, network devices: {default: {ipaddr: 10.2.0.50}}}
nodes:
  n1:
    profiles: [gone]
    comment: text
    cluster name: c
    image name: a
    container name: b
    ipxe template: dracut
    system overlay: [a]
    runtime overlay: [b]
    kernel: {version: 6.1.0, override: 6.2.0, args: quiet, unknown: 1}
    ipmi: {username: u, ipaddr: 10.3.0.1, netmask: 255.255.255.0, gateway: 10.3.0.254, port: 624, interface: lan,
      escapechar: "!", write: true, template: t, tags: {vlan: "off", a: b}, unknown: 1}
    init: /bin/sh
    root: /dev/sda1
    asset key: k
    discoverable: true
    disabled: true
    primary network: a
    tags: {a: b}
    keys: {a: c, d: e}
    network devices:
      a: {type: bridge, onboot: false, device: e1, hwaddr: "52:54:00:00:00:01", ipaddr: 10.2.0.1, ipcidr: 10.2.0.2/16,
        netmask: 255.255.0.0, gateway: 10.2.0.254, ipaddr6: "2001:db8::1", prefixlen6: 80, gateway6: "2001:db8::2",
        mtu: 9000, prefix: 16, tags: {a: b}, unknown: 1}
      b: {primary: true}
    disks: {/dev/sda: {wipe_table: true, partitions: {a: {number: 1, size_mib: 2, start_mib: 3, unknown: 1}}}}
    filesystems: {/dev/sdb: {format: xfs, path: /a, wipe_filesystem: true, label: l, options: [-f], mount_options: ro}}
    resources: {a: b}
    unknown: 1
other: 1
`,
	"defaults.conf": `
defaultnode:
  init: /sbin/other
  profiles: [other]
  resources: {a: b}
  network devices: {dummy: {mtu: 1400, tags: {c: d}}, other: {mtu: 1300}}
  unknown: 1
unknown: 1
`,
}

// TestNoKeyIsDroppedInSilence removes each key in turn. The edit or the report must change.
func TestNoKeyIsDroppedInSilence(t *testing.T) {
	dir := t.TempDir()
	outcome := func() string {
		site, err := Read(dir, "4.4")
		if err != nil {
			t.Fatal(err)
		}
		state, findings := importSite(t, newCluster(t), site, nil)
		texts := make([]string, len(findings))
		for i, f := range findings {
			f.Line = 0
			texts[i] = f.String()
		}
		slices.Sort(texts)
		return objects(t, state) + strings.Join(texts, "\n")
	}
	for name, text := range everyKey {
		writeFile(t, filepath.Join(dir, name), text)
	}
	whole := outcome()
	for name, text := range everyKey {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
			t.Fatal(err)
		}
		withoutEachKey(doc.Content[0], "", func(key string) {
			rest, err := yaml.Marshal(&doc)
			if err != nil {
				t.Fatal(err)
			}
			writeFile(t, filepath.Join(dir, name), string(rest))
			if outcome() == whole && !isInReportedSection(whole, key) {
				t.Errorf("%s: %s has no effect, and is not in the report", name, key)
			}
		})
		writeFile(t, filepath.Join(dir, name), text)
	}
}

// withoutEachKey calls do while one key below n is removed, for each of them.
func withoutEachKey(n *yaml.Node, path string, do func(key string)) {
	all := n.Content
	for i, child := range all {
		switch {
		case n.Kind == yaml.SequenceNode:
			withoutEachKey(child, path, do)
		case i%2 == 1:
			key := join(path, all[i-1].Value)
			n.Content = slices.Concat(all[:i-1], all[i+1:])
			do(key)
			n.Content = all
			withoutEachKey(child, key, do)
		}
	}
}

// isInReportedSection reports whether a key is below one that the report names as a whole.
func isInReportedSection(report, key string) bool {
	return slices.ContainsFunc([]string{
		"api", "tftp", "ssh", "image mounts", "container mounts", "paths", "wwclient",
		"defaultnode.network devices.other",
	}, func(section string) bool {
		return strings.HasPrefix(key, section+".") && strings.Contains(report, section)
	})
}

// readFiles reads a site with the given files, by path.
func readFiles(t *testing.T, files map[string]string) *Site {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		writeFile(t, filepath.Join(dir, name), text)
	}
	site, err := Read(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	return site
}

func TestReleaseIsDetected(t *testing.T) {
	const (
		nodes, server = "etc/warewulf/nodes.conf", "etc/warewulf/warewulf.conf"
		wwinit        = "var/lib/warewulf/overlays/wwinit/"
		rules         = wwinit + "etc/udev/rules.d/70-ww4-netname.rules.ww"
		packaged      = "usr/share/warewulf/overlays/wwinit/x"
		of43, old     = "WW_INTERNAL: 43", "nodes: {n1: {container name: a, tags: {a: b}}}"
	)
	for about, c := range map[string]struct {
		files map[string]string
		want  int
	}{
		"only the number":       {map[string]string{nodes: of43}, 43},
		"defaults.conf":         {map[string]string{nodes: of43, "etc/warewulf/defaults.conf": ""}, 44},
		"a template of 4.4":     {map[string]string{nodes: of43, rules: ""}, 44},
		"upgraded, with rootfs": {map[string]string{nodes: of43, wwinit + "rootfs/init": ""}, 45},
		"upgraded, with disks":  {map[string]string{nodes: of43 + "\nnodes: {n1: {disks: {/dev/sda: {}}}}"}, 45},
		"written by a script":   {map[string]string{nodes: old, server: "WW_INTERNAL: 45"}, 45},
		"without any number":    {map[string]string{nodes: old, wwinit + "init": ""}, 43},
		"an old warewulf.conf":  {map[string]string{nodes: "nodes: {n1: {image name: a}}", server: of43}, 46},
		"packaged overlays":     {map[string]string{nodes: old, server: of43, packaged: ""}, 46},
	} {
		if got := readFiles(t, c.files).release; got != c.want {
			t.Errorf("%s: got %d, want %d", about, got, c.want)
		}
	}
}

func TestServerKeepsOnlyNamesThatAreFree(t *testing.T) {
	site := readFiles(t, map[string]string{
		"etc/warewulf/nodes.conf":    "nodes: {login: {}}",
		"etc/warewulf/warewulf.conf": "ipaddr: 10.1.0.9",
		"etc/hosts":                  "10.1.0.9 Old head login nfs",
	})
	before := fleet.ClusterSettings{}
	before.DNS.Records = []string{"nfs A 10.1.0.8"}
	state, findings := importSite(t, apply(t, newCluster(t), fleet.Put(before)), site, nil)
	want := []string{"nfs A 10.1.0.8", "warewulf A 10.1.0.9", "old A 10.1.0.9"}
	if got := state.Services().DNS.Records; !slices.Equal(got, want) {
		t.Errorf("got the records %q, want %q", got, want)
	}
	for _, owner := range []string{"controller head", "node login", `the record "nfs A 10.1.0.8"`} {
		if !slices.ContainsFunc(findings, func(f migrate.Finding) bool { return strings.HasSuffix(f.Text, owner) }) {
			t.Errorf("no finding names %s: %v", owner, findings)
		}
	}
}

func TestFilesAreReadAsEditorsSaveThem(t *testing.T) {
	var wide strings.Builder
	for _, r := range "nodes:\r\n  n1: {comment: saved}\r\n" {
		fmt.Fprintf(&wide, "%c\x00", r)
	}
	site := readFiles(t, map[string]string{"nodes.conf": "\xff\xfe" + wide.String()})
	state, _ := importSite(t, newCluster(t), site, nil)
	if n, _ := state.Node("n1"); n.Comment != "saved" {
		t.Errorf("of a file in UTF-16, got the node %+v", n)
	}
}

func TestBuiltImagesAreFoundInEachRelease(t *testing.T) {
	const nodes = "nodeprofiles: {default: {system overlay: [wwinit, a], runtime overlay: [b]}}\n" +
		"nodes: {n1.hpc: {profiles: [default]}}"
	for release, want := range map[string][]string{
		"WW_INTERNAL: 43\n": {"srv/warewulf/overlays/n1.hpc/wwinit-a.img", "srv/warewulf/overlays/n1.hpc/b.img.gz"},
		"WW_INTERNAL: 45\n": {"var/local/warewulf/provision/overlays/n1.hpc/__SYSTEM__.img"},
		"": {
			"var/lib/warewulf/provision/overlays/n1.hpc/__SYSTEM__.img.gz",
			"var/lib/warewulf/provision/overlays/n1.hpc/__RUNTIME__.img",
		},
	} {
		files := map[string]string{"etc/warewulf/nodes.conf": release + nodes}
		for _, name := range want {
			files[name] = ""
		}
		site := readFiles(t, files)
		built, err := site.Built()
		if err != nil {
			t.Fatalf("%q: %v", release, err)
		}
		got := strings.ReplaceAll(strings.Join(built[0].Images, " "), string(site.root)+"/", "")
		if got != strings.Join(want, " ") || (built[0].Lacks == "runtime") != (len(want) == 1) {
			t.Errorf("%q: got %+v, want %q", release, built, want)
		}
	}
}

func TestAnOverlayOfMountPointsIsFound(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "etc/warewulf/nodes.conf"), "")
	for _, name := range []string{"mounts/rootfs/scratch", "empty/rootfs"} {
		if err := os.MkdirAll(filepath.Join(dir, "var/lib/warewulf/overlays", name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	site, err := Read(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	if len(site.Overlays) != 1 || !site.Overlays[0].Makes("/scratch") {
		t.Errorf("got the overlays %+v, want one with /scratch", site.Overlays)
	}
	if report := fmt.Sprint(site.report.Findings()); !strings.Contains(report, "/empty: the overlay is empty") {
		t.Errorf("got the report %s, want a line about the empty overlay", report)
	}
}

func TestSeveralNodesSwitchOffTheVLANOfTheirProfile(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "nodes.conf"), `nodeprofiles:
  tagged: {ipmi: {tags: {vlan: "7"}}}
nodes:
  n1: {profiles: [tagged], ipmi: {tags: {vlan: "off"}}}
  n2: {profiles: [tagged], ipmi: {tags: {vlan: "off"}}}
  n3: {profiles: [tagged]}
`)
	site, err := Read(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	state, _ := importSite(t, newCluster(t), site, nil)
	got := map[string]string{}
	for n := range state.ResolveAll() {
		got[n.Name] = maps.Collect(n.Values())["bmc.vlan"]
	}
	if want := map[string]string{"n1": "", "n2": "", "n3": "7"}; !maps.Equal(got, want) {
		t.Errorf("the VLANs of the BMCs are %q, want %q", got, want)
	}
}
