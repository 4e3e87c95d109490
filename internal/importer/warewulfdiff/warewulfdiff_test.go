package warewulfdiff

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/u-root/u-root/pkg/cpio"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/overlay"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func archive(t testing.TB, records ...cpio.Record) []byte {
	var b bytes.Buffer
	w := cpio.Newc.Writer(&b)
	for _, r := range records {
		must(t, w.WriteRecord(r))
	}
	must(t, cpio.WriteTrailer(w))
	return b.Bytes()
}

func file(name, content string) cpio.Record { return cpio.StaticFile(name, content, 0o644) }

// compare compares the nodes n1 to n3, whose overlay "site" has some files, with the records that built returns.
// Without records a node has no image. Files with a relative name are on the server, outside the overlay.
func compare(t *testing.T, files map[string]string, built func(node string) []cpio.Record) Result {
	dir := t.TempDir()
	write := func(name string, content []byte) {
		name = filepath.Join(dir, name)
		must(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, content, 0o644)))
	}
	own, contents := fleet.Overlay{Name: "site"}, map[fleet.Digest][]byte{}
	for name, text := range files {
		if !filepath.IsAbs(name) {
			write(name, []byte(text))
			continue
		}
		write("var/lib/warewulf/overlays/site/rootfs"+name, []byte(text))
		digest := sha256.Sum256([]byte(text))
		own.Files = append(own.Files, fleet.OverlayFile{Path: name, Digest: digest, Size: int64(len(text))})
		contents[digest] = []byte(text)
	}
	conf := "nodes:\n"
	for _, node := range []string{"n1", "n2", "n3"} {
		conf += fmt.Sprintf("  %s: {system overlay: [hostname, site], ipmi: {password: canary-of-bmc}}\n", node)
		if records := built(node); records != nil {
			write("var/lib/warewulf/provision/overlays/"+node+"/__SYSTEM__.img", archive(t, records...))
		}
	}
	write("etc/warewulf/nodes.conf", []byte(conf))
	old, err := warewulf.Read(dir, "")
	must(t, err)
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.0.0.250"), Ports: fleet.DefaultPorts}
	state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
	must(t, err)
	edit, _ := old.Edit(state, nil)
	edit.Puts, edit.Holders = append(edit.Puts, fleet.Object{Overlay: &own}), []string{head.ID}
	state, err = state.Apply(fleet.Entry{Command: edit}, 1)
	must(t, err)
	r, err := Compare(t.Context(), old, &overlay.Site{
		State:       state,
		HostKeySeed: []byte("seed"),
		Secrets:     map[string][]byte{"/etc/key": []byte("canary-of-file\n")},
		Content:     func(d fleet.Digest) ([]byte, error) { return contents[d], nil },
	}, func(int, int) {})
	must(t, err)
	return r
}

// lines returns the differences that are expected, or the others, with the lines that a diff removes.
func lines(r Result, expected bool) (all []string) {
	for _, d := range r.Differences {
		if d.Expected != expected {
			continue
		}
		line := fmt.Sprintf("%s %s %s", d.Path, d.Nodes, d.describe())
		for text := range strings.Lines(d.Diff) {
			if strings.HasPrefix(text, "-") && !strings.HasPrefix(text, "---") {
				line += " " + strings.TrimSpace(text)
			}
		}
		all = append(all, line)
	}
	return all
}

func TestEveryDifferenceIsShownFoldedOverNodes(t *testing.T) {
	r := compare(t, map[string]string{
		"/s/same": "a\n", "/s/extra": "a\n", "/s/mode": "a\n", "/s/owner": "a\n", "/s/type": "a\n",
		"/s/content.ww": "name={{ .Id }}\n",
	}, func(node string) []cpio.Record {
		owned, content := file("s/owner", "a\n"), "host="+node+"\n"
		if node == "n3" {
			owned.UID, content = 7, "other\n"
		}
		return []cpio.Record{
			cpio.Directory(".", 0o700), cpio.Directory("s", 0o755), cpio.Directory("scratch", 0o755),
			file("s/same", "a\n"), file("s/missing", "a\n"), cpio.StaticFile("s/mode", "a\n", 0o4755), owned,
			cpio.Symlink("s/type", "same"), file("s/content", content),
		}
	})
	want := []string{
		"/s/content n3 the content differs -other",
		"/s/content n[1-2] the content differs -host=n1",
		"/s/extra n[1-3] extra: only Samara has this file",
		"/s/missing n[1-3] missing: only Warewulf has this file",
		"/s/mode n[1-3] mode: 4755 in Warewulf, 0644 in Samara",
		"/s/owner n3 owner: 7:0 in Warewulf, 0:0 in Samara",
		"/s/type n[1-3] type: link in Warewulf, file in Samara",
		"/scratch n[1-3] missing: only Warewulf has this directory",
	}
	if diff := cmp.Diff(want, lines(r, false)); diff != "" || r.Matches() || r.Same != 5 || r.Unexpected != 19 {
		t.Errorf("got %d same and %d unexpected files, want 5 and 19; -want +got:\n%s", r.Same, r.Unexpected, diff)
	}
}

func TestFilesOfWarewulfAndStampsAreExpected(t *testing.T) {
	r := compare(t, map[string]string{
		"/etc/stamped.ww": "# Host: {{ .BuildHost }}\n# Time: {{ .BuildTime }}\n# Source: {{ .BuildSource }}\na\n",
	}, func(string) []cpio.Record {
		return []cpio.Record{
			cpio.Directory("etc", 0o775), file("init", "a"), file("etc/hostname", "# none\n"),
			file("etc/stamped", "# Host: old\n# Time: 03-04-2024 10:11:12 CET\n"+
				"# Source: /var/lib/warewulf/overlays/site/rootfs/etc/stamped.ww\na\n"),
			cpio.Directory("warewulf/tls", 0o755),
		}
	})
	got := strings.Join(lines(r, true), "\n")
	for _, want := range []string{
		"/etc n[1-3] mode: 0775", "/init n[1-3] missing", "/etc/hostname n[1-3] the content differs -# none",
		"/etc/stamped n[1-3] only the time", "/etc/hosts n[1-3] extra",
	} {
		if !strings.Contains(got, want) || !r.Matches() {
			t.Errorf("want %q among the expected differences, and no others; got:\n%s", want, r)
		}
	}
}

func TestASettingThatABuiltInFileLosesIsNotExpected(t *testing.T) {
	for want, r := range map[string]cpio.Record{
		"/usr/share/zoneinfo/Asia/Tokyo": cpio.Symlink("etc/localtime", "/usr/share/zoneinfo/Asia/Tokyo"),
		"10.0.0.9:/home /home":           file("etc/fstab", "proc /proc proc\n10.0.0.9:/home /home nfs\n"),
		"10.0.0.9 old":                   file("etc/hosts", "127.0.0.1 localhost\n10.0.0.250 head\n10.0.0.9 old\n"),
		"nameserver 10.0.0.9":            file("etc/resolv.conf", "nameserver 10.0.0.9\n"),
		"server 10.0.0.9":                file("etc/chrony.conf", "server 10.0.0.9 iburst\nrtcsync\n"),
		"mia with the id 1500":           file("etc/passwd", "mia:canary:1500:1500::/:/bin/sh\n"),
		"other":                          file("etc/hostname", "other\n"),
		"10.0.0.99":                      file("etc/network/interfaces.d/default", "  address 10.0.0.99\n"),
	} {
		got := compare(t, map[string]string{"/a": "a"}, func(string) []cpio.Record {
			return []cpio.Record{file("a", "a"), file("init", "a"), r}
		})
		want = fmt.Sprintf("Files that differ:\n  /%s: node n[1-3]: only Warewulf has these settings\n      %s\nExpected",
			r.Name, want)
		if text := got.String(); got.Matches() || !strings.HasPrefix(text, want) || strings.Count(text, "\n") > 10 {
			t.Errorf("want at most 10 lines, beginning with %q; got:\n%s", want, text)
		}
	}
}

func TestValuesAreComparedWhateverTheirLayout(t *testing.T) {
	const (
		keyfile = "/etc/NetworkManager/system-connections/warewulf-default.conf"
		ifcfg   = "/etc/sysconfig/network-scripts/ifcfg-default.conf"
		keys    = "/root/.ssh/authorized_keys"
		key     = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIKDc+fSsesMZhQ2f+GNFL41IUPNNPb0Vrxr6genhOZmI"
		other   = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILsZilj7WrnWvcoUmoTRV9dtg8HbWfAPgpCJlB8v8F3B"
	)
	var ours []fleet.NodeFile
	fileOf := func(path, text string) fleet.NodeFile {
		return fleet.NodeFile{Path: path, Content: []byte(text), Digest: sha256.Sum256([]byte(text))}
	}
	for path, text := range map[string]string{
		"/etc/netplan/samara.yaml": "addresses: [10.0.0.1/24, fd00::1/64]\nvia: 10.0.0.254\nmtu: 9000\n",
		"/etc/hosts":               "10.0.0.2 n2\n",
		"/etc/fstab":               "s:/a /a nfs ro,nofail\n/dev/b /b xfs nofail,x-systemd.device-timeout=30s\n",
		"/etc/group":               "lab:x:7:ada,bob\n",
		keys:                       key + " a comment\n",
	} {
		ours = append(ours, fileOf(path, text))
	}
	for name, c := range map[string]struct{ path, text, want string }{
		"the same addresses": {ifcfg, "IPADDR=10.0.0.1\nNETMASK=255.0.0.0\nIPV6ADDR=\"FD00:0::1\"\nMTU=9000\n", ""},
		"a default route":    {"/etc/netplan/warewulf.yaml", "- to: 0.0.0.0/0\n  via: 10.0.0.254\n", ""},
		"address":            {ifcfg, "IPADDR=10.0.0.2\n", "10.0.0.2"},
		"prefix":             {keyfile, "address=10.0.0.1/16\n", "10.0.0.1/16"},
		"route":              {keyfile, "route1=10.9.0.0/16,10.0.0.254\n", "10.9.0.0, 10.9.0.0/16"},
		"gateway":            {"/etc/wicked/ifconfig/ifcfg-a.xml", "<gateway>fe80::1</gateway>\n", "fe80::1"},
		"MTU":                {"/etc/systemd/network/10-ww4-a.network", "MTUBytes=1400\n", "MTU 1400"},
		"the same mounts":    {"/etc/fstab", "s:/a /a nfs defaults,nofail,ro\n/dev/b /b xfs noauto,defaults\n", ""},
		"writable mount":     {"/etc/fstab", "s:/a /a nfs nofail\n", "s:/a /a nofail"},
		"option of a disk":   {"/etc/fstab", "/dev/b /b xfs noauto,noatime\n", "/dev/b /b noatime"},
		"password":           {"/etc/fstab", "//s/c /c cifs password=canary\n", "//s/c /c password=(hidden)"},
		"the same members":   {"/etc/group", "lab:x:7:bob,ada\n", ""},
		"member":             {"/etc/group", "lab:x:7:ada,mia\n", "mia in the group lab"},
		"the same key":       {keys, key + "\n", ""},
		"key":                {keys, other + "\n", "the key SHA256:GQYlm5SH9eKRskbAMj9wfmR8yfvPzGPAq6JZFAvR3cA"},
	} {
		d, lost := (&contents{lastLost: map[string]compared{}}).lost(fileOf(c.path, c.text), newNodeFiles(ours))
		if got := strings.TrimSpace(d.Diff); got != c.want || lost != (c.want != "") {
			t.Errorf("%s: got %q, %t; want %q", name, got, lost, c.want)
		}
	}
}

func TestAPackagedFileThatTheSiteEditedIsNotExpected(t *testing.T) {
	r := compare(t, map[string]string{
		"/a": "a",
		"usr/share/warewulf/overlays/hostname/rootfs/etc/hostname.ww": "edited",
		"usr/share/warewulf/overlays/hosts/rootfs/etc/hosts.ww":       "edited, and not used",
	}, func(string) []cpio.Record { return []cpio.Record{file("a", "a"), file("etc/hostname", "edited\n")} })
	if diff := cmp.Diff([]string{"/etc/hostname n[1-3] the content differs -edited"}, lines(r, false)); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestSecretsAreNotShown(t *testing.T) {
	r := compare(t, map[string]string{
		"/included.ww": `{{ Include "/etc/key" | b64enc }}`, "/private": "a", "/password": "a", "/quoted": "a",
	}, func(string) []cpio.Record {
		return []cpio.Record{
			file("included", "canary"), cpio.StaticFile("private", "canary", 0o600), file("missing", "canary"),
			file("password", "P=canary-of-bmc"), file("quoted", `key="canary-of-file"`),
		}
	})
	if got := fmt.Sprint(r, r.Differences); strings.Contains(got, "canary") || strings.Count(got, "is secret") != 4 {
		t.Errorf("want four secret contents, and none shown; got:\n%s", r)
	}
}

func TestANodeWithoutAnImageIsNoMatch(t *testing.T) {
	r := compare(t, map[string]string{"/a": "a"}, func(node string) []cpio.Record {
		return map[string][]cpio.Record{"n1": {file("a", "a")}}[node]
	})
	const want = "Not compared:\n  node n[2-3]: the image of its system"
	if r.Matches() || r.Nodes != 1 || !strings.Contains(r.String(), want) {
		t.Errorf("got:\n%s", r)
	}
}

func TestAnImageThatIsCutShortIsRefused(t *testing.T) {
	whole := archive(t, file("a", "content"), cpio.Symlink("b", "a"))
	if files, err := parseImage(whole); err != nil || len(files) != 2 {
		t.Fatalf("of the whole archive: got %v, %v", files, err)
	}
	for n := range bytes.Index(whole, []byte(trailerName)) + len(trailerName) {
		if _, err := parseImage(whole[:n]); !errors.Is(err, errDamaged) {
			t.Fatalf("of the first %d bytes: got %v, want %v", n, err, errDamaged)
		}
	}
}
