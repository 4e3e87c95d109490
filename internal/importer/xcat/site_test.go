package xcat

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

var update = flag.Bool("update", false, "write what is wanted in testdata anew")

// archives returns the sites in testdata by their file names. The last file of each is what its import must give.
func archives(t testing.TB) map[string]*txtar.Archive {
	t.Helper()
	names, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(names) == 0 {
		t.Fatal("no archives", err)
	}
	all := map[string]*txtar.Archive{}
	for _, name := range names {
		if all[name], err = txtar.ParseFile(name); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// readArchive reads a site from a directory, in which each file is saved by save.
func readArchive(t *testing.T, a *txtar.Archive, save func([]byte) []byte) *Site {
	t.Helper()
	t.Chdir(t.TempDir())
	for _, f := range a.Files[:len(a.Files)-1] {
		if err := os.WriteFile(f.Name, save(f.Data), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	site, err := Read([]string{"."}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return site
}

func readTexts(texts ...string) (*Site, error) {
	r := newReader()
	for i, text := range texts {
		if err := r.read(fmt.Sprint("file", i+1), strings.NewReader(text)); err != nil {
			return nil, err
		}
	}
	return r.finish(1000) // which keeps each input of FuzzSite fast
}

func apply(t testing.TB, s fleet.State, c fleet.Command) fleet.State {
	t.Helper()
	next, err := s.Apply(fleet.Entry{Command: c}, s.Revision()+1)
	if err != nil {
		t.Fatalf("%s: %v", c.Kind(), err)
	}
	return next
}

// newCluster returns a state with a controller at 10.0.0.250 in the network boot.
func newCluster(t testing.TB) fleet.State {
	t.Helper()
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.0.0.250"), Ports: fleet.DefaultPorts}
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/24"), DHCP: fleet.DHCPFull}
	s, err := fleet.Draft([]fleet.Controller{head}, fleet.Put(boot))
	if err != nil {
		t.Fatal(err)
	}
	return apply(t, s, fleet.SetOverlayVersion{Version: fleet.OverlayVersion})
}

// importSite adds the site's images to a cluster, and then makes its edit, which the cluster must accept.
func importSite(t testing.TB, s fleet.State, site *Site, edited migrate.Edited) (fleet.State, string) {
	t.Helper()
	edit, images, findings := site.Edit(s, edited)
	blob := fleet.Blob{Digest: fleet.Digest{1}, Size: 1}
	for _, i := range images {
		if _, ok := s.Image(i.Name); !ok {
			s = apply(t, s, fleet.AddImageVersion{Image: i.Name, Holders: []string{"head"}, Version: fleet.ImageVersion{
				Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Agent: fleet.Digest{1},
				KernelRelease: "6.1.0", Arch: "amd64", Source: "test", Imported: time.Unix(1e9, 0),
			}})
		}
	}
	if len(edit.Puts) > 0 {
		s = apply(t, s, edit)
	}
	var report strings.Builder
	if err := migrate.WriteReport(&report, findings); err != nil {
		t.Fatal(err)
	}
	return s, report.String()
}

func importTexts(t testing.TB, s fleet.State, edited migrate.Edited, texts ...string) (fleet.State, string) {
	t.Helper()
	site, err := readTexts(texts...)
	if err != nil {
		t.Fatal(err)
	}
	return importSite(t, s, site, edited)
}

// describe returns the nodes with the values of their profiles, and all other objects as they are.
func describe(s fleet.State) string {
	var b []byte
	show := func(o fleet.Object, password fleet.Secret) {
		b = fmt.Appendln(b, o.Ref())
		for path, text := range o.Values() {
			if path == "bmc.password" {
				text = string(password)
			}
			b = fmt.Appendf(b, "  %s %s\n", path, strings.ReplaceAll(text, "\n", ", "))
		}
	}
	for n := range s.ResolveAll() {
		show(fleet.Object{Node: &n}, n.BMC.Password)
	}
	for p := range s.Profiles() {
		show(fleet.Object{Profile: &p}, p.BMC.Password)
	}
	for n := range s.Networks() {
		show(fleet.Object{Network: &n}, nil)
	}
	cluster, _ := s.Object(fleet.Ref{Kind: fleet.ObjectCluster})
	show(cluster, nil)
	return string(b)
}

// TestSites compares the cluster and the report after an import with what each archive wants. All passwords in the
// archives begin with "canary".
func TestSites(t *testing.T) {
	for name, a := range archives(t) {
		want := &a.Files[len(a.Files)-1]
		t.Run(filepath.Base(name), func(t *testing.T) {
			site := readArchive(t, a, bytes.Clone)
			state, report := importSite(t, newCluster(t), site, migrate.Edited{})
			if *update {
				want.Data = []byte(describe(state) + report)
			}
			if diff := cmp.Diff(string(want.Data), describe(state)+report); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
			if strings.Contains(strings.ToLower(report), "canary") {
				t.Errorf("the report has a password:\n%s", report)
			}
			if violations := rules.Violations(state); len(violations) > 0 {
				t.Errorf("values that overlays cannot use: %v", violations)
			}
			again, _ := importSite(t, state, site, migrate.Edited{})
			if diff := cmp.Diff(describe(state), describe(again)); diff != "" {
				t.Errorf("importing again changes the cluster:\n%s", diff)
			}
			resaved, resavedReport := importSite(t, newCluster(t), readArchive(t, a, asWindowsSaves), migrate.Edited{})
			if diff := cmp.Diff(string(want.Data), describe(resaved)+resavedReport); diff != "" {
				t.Errorf("in UTF-16 with CR LF: (-want +got)\n%s", diff)
			}
		})
		if *update {
			if err := os.WriteFile(name, txtar.Format(a), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func asWindowsSaves(data []byte) (saved []byte) {
	for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(string(data), "\n", "\r\n"))) {
		saved = append(saved, byte(unit), byte(unit>>8))
	}
	return saved
}

func TestWrongFilesAreRefusedWithTheirLine(t *testing.T) {
	for name, c := range map[string]struct{ given, want string }{
		"a spreadsheet":      {"name,mac\nn1,canary\n", "file1: it is no output of lsdef -z"},
		"an empty file":      {"# <xCAT data object stanza file>\n", "the files define no node"},
		"a broken line":      {"n1:\n  bmcpassword canary\n", "file1:2: want NAME: or ATTRIBUTE=VALUE"},
		"a table cut short":  {"#key,username,password\n\"ipmi\",\"root\",\"canary", "file1:2: a double quote is missing"},
		"a row too long":     {"#key,username,password\n\nipmi,root,can,canary\n", "file1:3: the row has more values"},
		"a table in stanzas": {"n1:\n#node,ip\nn1,10.0.0.1\n", "file1:2: a table among stanzas"},
		"a huge range":       {"g:\n objtype=group\n members=n[1-999]c[1-999]\n", "file1:3: node ranges have more than"},
	} {
		_, err := readTexts(c.given)
		if err == nil || !strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

const twoNodes = `
compute:
  objtype=group
  addkcmdline=quiet
n1:
  groups=compute
  ip=10.0.0.1
  mac=52:54:00:00:00:01
  rack=r1
n2:
  groups=compute
  ip=10.0.0.2
`

func TestRepeatedImports(t *testing.T) {
	n1, compute := fleet.Ref{Kind: "node", Name: "n1"}, fleet.Ref{Kind: "profile", Name: "compute"}
	for name, c := range map[string]struct {
		given  string
		edited migrate.Edited
		want   []string // NODE FIELD VALUE
		report string
	}{
		"one table updates only its fields": {
			given: "#node,interface,mac\nn1,,52:54:00:00:00:09\n",
			want:  []string{"n1 interfaces.default.mac 52:54:00:00:00:09", "n1 interfaces.default.ip 10.0.0.1", "n1 rack r1"},
		},
		"a list of names changes nothing": {
			given:  "n1:\n  objtype=node\n",
			want:   []string{"n1 interfaces.default.ip 10.0.0.1", "n1 profiles compute"},
			report: "lsdef -t node -l -z",
		},
		"nodes without their groups leave the profiles alone": {
			given: "n1:\n  groups=compute\n  ip=10.0.0.1\n",
			want:  []string{"n2 kernel_args quiet", "n1 interfaces.default.mac "},
		},
		"nodes swap addresses": {
			given: "n1:\n  ip=10.0.0.2\nn2:\n  ip=10.0.0.1\n",
			want:  []string{"n1 interfaces.default.ip 10.0.0.2", "n2 interfaces.default.ip 10.0.0.1"},
		},
		"an edited address stays, and no other node takes it": {
			given:  "n0:\n  ip=10.0.0.1\nn1:\n  ip=10.0.0.7\n",
			edited: migrate.Edited{n1: {"interfaces.default.ip": true}},
			want:   []string{"n1 interfaces.default.ip 10.0.0.1", "n0 interfaces.default.ip "},
			report: "xCAT has 10.0.0.7",
		},
		"an edited profile reaches its nodes": {
			given:  strings.Replace(twoNodes, "quiet", "debug", 1),
			edited: migrate.Edited{compute: {"kernel_args": true}},
			want:   []string{"n1 kernel_args quiet"},
			report: "xCAT has debug",
		},
		"a new node gets no profile that was deleted": {
			given:  "n3:\n  groups=gone,compute\n",
			edited: migrate.Edited{{Kind: "profile", Name: "gone"}: {"": true}},
			want:   []string{"n3 profiles compute"},
			report: "profile gone: it was deleted",
		},
	} {
		state, _ := importTexts(t, newCluster(t), nil, twoNodes)
		state, report := importTexts(t, state, c.edited, c.given)
		for _, want := range c.want {
			words := strings.SplitN(want, " ", 3)
			n, err := state.Resolve(words[0])
			if got := maps.Collect(n.Values())[words[1]]; err != nil || got != words[2] {
				t.Errorf("%s: got %q, %v, want %s", name, got, err, want)
			}
		}
		if !strings.Contains(report, c.report) {
			t.Errorf("%s: the report lacks %q:\n%s", name, c.report, report)
		}
	}
}

func TestAddedArgs(t *testing.T) {
	for _, c := range []struct{ inherited, want, added string }{
		{"a b", "a b", ""},
		{"a b", "b c", "~a c"},
		{"console=ttyS0", "console=tty0 console=ttyS0", "console=tty0 console=ttyS0"},
		{"console=ttyS0 console=tty0", "console=tty0 console=ttyS0", "console=ttyS0"},
	} {
		if got := strings.Join(addedArgs(strings.Fields(c.inherited), strings.Fields(c.want)), " "); got != c.added {
			t.Errorf("%q to %q: got %q, want %q", c.inherited, c.want, got, c.added)
		}
	}
}

// FuzzSite checks that a cluster accepts whatever is read of a site, also over an import of another one.
func FuzzSite(f *testing.F) {
	all := archives(f)
	before := twoNodes
	for _, name := range slices.Sorted(maps.Keys(all)) {
		var files []string
		for _, file := range all[name].Files[:len(all[name].Files)-1] {
			files = append(files, string(file.Data))
		}
		site := strings.Join(files, "\f")
		f.Add(before, site, uint64(0))
		f.Add(site, site, uint64(0x5a5a_1234_f0f0_9876))
		before = site
	}
	f.Fuzz(func(t *testing.T, first, second string, edits uint64) {
		state, edited := newCluster(t), migrate.Edited{}
		for _, files := range []string{first, second} {
			site, err := readTexts(strings.Split(files, "\f")...)
			if err != nil || len(site.nodes) > 100 {
				continue
			}
			state, _ = importSite(t, state, site, edited)
			edit, _, _ := site.Edit(state, nil)
			for _, o := range edit.Puts { // of which each bit of edits stands for a field that people have changed
				edited[o.Ref()] = map[string]bool{}
				for path := range o.Values() {
					if edits = edits>>1 | edits<<63; edits&1 == 1 {
						edited[o.Ref()][path] = true
					}
				}
			}
		}
	})
}

func TestImagesAreFoundWhereGenimageBuiltThem(t *testing.T) {
	dir := t.TempDir()
	want := []migrate.Image{
		{Name: "absent"},
		{Name: "custom", Path: filepath.Join(dir, "custom/rootimg")},
		{Name: "rocky9-x86-64-netboot-gpu", Path: filepath.Join(dir, "netboot/rocky9/x86_64/gpu/rootimg")},
	}
	for _, image := range want[1:] {
		if err := os.MkdirAll(image.Path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	site, err := readTexts("clustersite:\n installdir="+dir, "custom:\n rootimgdir="+dir+"/custom",
		"n1:\n provmethod=absent\nn2:\n provmethod=custom\nn3:\n provmethod=netboot\n os=rocky9\n arch=x86_64\n profile=gpu")
	if err != nil {
		t.Fatal(err)
	}
	if _, got, _ := site.Edit(newCluster(t), nil); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
