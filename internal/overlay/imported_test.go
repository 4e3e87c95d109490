package overlay

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const testOrigin = `{
	"conf": {
		"ipaddr": "10.1.0.9/24",
		"warewulf": {"port": 9000, "secure": "no"},
		"nfs": {"export paths": [{"path": "/home", "export options": "rw", "mount": true}, {"path": "/opt"}]},
		"paths": {"sysconfdir": "/usr/local/etc"}
	},
	"hostname": "admin",
	"names": {"interfaces": {"ib0": "IB_a"}, "images": {"rocky": "Rocky_9.4"}, "profiles": {"p": "P q", "part": ""}},
	"links": {"/etc/localtime": "/usr/share/zoneinfo/CET"}
}`

// newImportedSite returns newWarewulfSite as an import of a release leaves it.
func newImportedSite(t *testing.T, release string, files map[string]string) *Site {
	t.Helper()
	s := withOrigin(t, newWarewulfSite(t, files), testOrigin)
	s = after(t, s, fleet.Put(fleet.Profile{Name: "part", Settings: fleet.Settings{Init: "/bin/init"}}))
	s = withNode(t, s, "n1", func(n *fleet.Node) {
		no := false
		n.Profiles = []string{defaultsProfile, "p", "~part"}
		n.Interfaces = slices.Clone(n.Interfaces)
		n.Interfaces[1].OnBoot = &no
	})
	s = withNode(t, s, "n2", func(n *fleet.Node) {
		n.Profiles, n.Cluster = []string{defaultsProfile, "part"}, "z"
	})
	return withRelease(t, s, "site", release)
}

func withOrigin(t *testing.T, s *Site, text string) *Site {
	t.Helper()
	resource, err := fleet.ParseResource([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	p := fleet.Profile{Name: defaultsProfile}
	p.Resources = map[string]fleet.Resource{WarewulfResource: resource}
	return after(t, s, fleet.Put(p))
}

// withRelease returns a site in which an overlay has the files of the overlay "site", and a release.
func withRelease(t *testing.T, s *Site, overlay, release string) *Site {
	t.Helper()
	o, _ := s.State.Overlay("site")
	edit := fleet.Put(fleet.Overlay{Name: overlay, Files: o.Files, Warewulf: release})
	edit.Holders = []string{"c1"}
	return after(t, s, edit)
}

func TestTemplatesGetTheDataOfTheirRelease(t *testing.T) {
	const old, all = "4.3 4.4 4.5", "4.3 4.4 4.5 4.6 4.7"
	for name, test := range map[string]struct{ releases, template, want string }{
		"addresses that are not set": {
			old, `<{{.NetDevs.default.Gateway}}{{.NetDevs.IB_a.Ipaddr}}{{.NetDevs.IB_a.IpCIDR}}{{.Ipmi.Ipaddr}}>`, "<>"},
		"no gateway of the network": {"4.6", `{{if .NetDevs.default.Gateway}}yes{{end}}`, ""},
		"addresses are texts": {
			old, `{{index (split .NetDevs.default.Ipaddr ".") 3}} {{.NetDevs.default.IpCIDR}}`, "11 10.1.0.11/24"},
		"kernel arguments are a text": {old, `{{.Kernel.Args}}`, "quiet nosmt"},
		"kernel arguments are a list": {"4.6", `{{.Kernel.Args}}`, "[quiet nosmt]"},
		"the text comes first":        {old, `{{replace .Id "n" "gpu"}} {{tr .Id "n" "c"}} {{slice .Id 0 1}}`, "gpu1 c1 n"},
		"the text comes last":         {"4.6", `{{replace "n" "gpu" .Id}}`, "gpu1"},
		"the other functions stay":    {all, `{{upper .Id}} {{.Domain}}`, "N1 cluster.example"},
		"booleans": {
			old, `{{with .ThisNode.NetDevs}}{{.IB_a.OnBoot.GetB}} {{.default.Primary.GetB}} {{.IB_a.Primary.GetB}}{{end}}`,
			"false true false"},
		"defaults of 4.3":     {"4.3", `{{with .NetDevs.default}}{{.Type}},{{.OnBoot}},{{.Prefix}}{{end}}`, ",,24"},
		"defaults of 4.4":     {"4.4", `{{with .NetDevs.default}}{{.Type}},{{.OnBoot}},{{.Prefix}}{{end}}`, "ethernet,,"},
		"defaults of 4.5":     {"4.5", `{{with .NetDevs.default}}{{.Type}},{{.OnBoot}},{{.Prefix}}{{end}}`, "ethernet,true,"},
		"defaults of a node":  {old, `{{.Init}} {{.Root}} {{.Ipxe}}`, "/sbin/init initramfs default"},
		"overlays are a text": {"4.3", `{{.SystemOverlay}} {{.RuntimeOverlay}} {{.Keys.role}}`, "site -- compute"},
		"overlays are a list": {"4.4 4.5 4.6", `{{.SystemOverlay}}`, "[site]"},
		"what is defined": {
			old, `{{range .ThisNode.NetDevs}}{{.Ipaddr.Defined}} {{end}}{{(index .ThisNode.Tags "x").Defined}}`,
			"false true false"},
		"values as a list shows them": {
			old, `{{with .ThisNode}}{{.Id.Print}} {{.Root.Print}} {{.Comment.Print}} {{.Discoverable.PrintB}}{{end}}`,
			"n1 (initramfs) -- (false)"},
		"where values come from": {
			old, `{{with .ThisNode.NetDevs.default}}{{.Ipaddr.GetReal}} {{.Tags.DNS2.GotReal}} {{.Tags.DNS2.Source}}{{end}}`,
			"10.1.0.11 false P q"},
		"lists": {
			old, `{{with .ThisNode.Profiles}}{{.Get}},{{.Print}},{{.GetSlice}},{{range .}}{{.}}{{end}}{{end}}`,
			"P q,P q,[P q],P q"},
		"getters on texts": {
			all, `{{.Id.Get}} {{$.Profiles.GetSlice}} {{(.Id).Get}} {{with .Id}}{{$id := .}}{{$id.Get}}{{end}}`,
			"n1 [P q] n1 n1"},
		"getters in a named template": {
			old, `{{define "a"}}{{with .Id}}{{.Get}}{{end}}{{end}}{{template "a" .}}{{template "a" .ThisNode}}`, "n1n1"},
		"no empty tags": {old, `{{range $k, $v := .NetDevs.default.Tags}}{{$k}}={{$v}}{{end}}`, "DNS2=10.1.0.3"},
		"disks": {
			"4.5", `{{range .FileSystems}}{{.MountOptions}}{{end}} {{range .ThisNode.Disks}}{{.WipeTable.GetB}}` +
				` {{.Partitions.scratch.SizeMiB.GetInt | inc}}{{end}}`, "[noatime ro] true 1025"},
		"nodes by cluster": {all, `{{range .AllNodes}}{{.Id.Get}} {{end}}`, "n1 n3 n2 "},
		"old interface names": {
			all, `{{range $name, $_ := .NetDevs}}{{$name}} {{end}}{{(index .AllNodes 0).NetDevs.IB_a.Device.Get}}`,
			"IB_a default ib0"},
		"old image names": {
			all, `{{.Container}} {{IncludeFrom .ContainerName "/etc/passwd" | len}}`, "Rocky_9.4 18"},
		"no profiles of the import": {
			all, `{{.Profiles}} {{range .AllNodes}}{{.Profiles.GetSlice}}{{end}}`, "[P q] [P q][][]"},
		"no resource of the import": {"4.6", `{{keys .Resources}} {{keys .Node.Resources}}`, "[r users] [r users]"},
		"exports, from the server that has them": {
			all, `{{range .Nfs.ExportsExtended}}{{$.Ipaddr}}:{{.Path}} {{.ExportOptions}} {{.Mount}};{{end}}`,
			"10.1.0.9:/home rw true;10.1.0.9:/opt  false;"},
		"the controller is the server otherwise": {all, `{{.Ipaddr}} {{.BuildHost}}`, "10.1.0.1 c1"},
		"settings of the server": {
			all, `{{.Warewulf.Port}} {{if .Warewulf.Secure}}secure{{end}}{{.Paths.Sysconfdir}} {{.Paths.WWChrootdir}}`,
			"9000 /usr/local/etc /var/lib/warewulf/chroots"},
		"defaults of the server": {
			"4.4", `{{.Warewulf.DataStore}} {{index .Tftp.IpxeBinaries "00:00"}} {{.Dhcp.SystemdName}} {{.Ssh.KeyTypes}}`,
			"/var/lib/warewulf undionly.kpxe dhcpd [rsa dsa ecdsa ed25519]"},
		"a link of the server": {all, `{{ImportLink "/etc/localtime"}}`, "-> /usr/share/zoneinfo/CET"},
		"its target":           {all, `{{readlink "/etc/localtime"}}`, "/usr/share/zoneinfo/CET"},
		"Ignition without what is not set": {
			"4.6", `{{IgnitionJson | fromJson | dig "storage" "disks" "" | toJson}}`,
			`[{"device":"/dev/sda","partitions":[{"label":"swap","number":1},` +
				`{"label":"scratch","number":2,"sizeMiB":1024}],"wipeTable":true}]`},
	} {
		for release := range strings.FieldsSeq(test.releases) {
			t.Run(name+" in "+release, func(t *testing.T) {
				files, err := render(t, newImportedSite(t, release, map[string]string{"/x.ww": test.template}), "n1")
				if got, ok := files["/x"]; err != nil || !ok || got != test.want {
					t.Errorf("%s gives %q, %v; want %q", test.template, got, err, test.want)
				}
			})
		}
	}
}

func TestOverlayWithoutReleaseIgnoresTheImport(t *testing.T) {
	const template = `{{.NetDevs.default.Gateway}} {{.NetDevs.ib0.Device}} {{.ImageName}} {{.Nfs.ExportsExtended}} ` +
		`{{.Ipaddr}} {{.Kernel.Args}} {{.Node.Id}} {{.Paths.WWChrootdir}}`
	const want = "10.1.0.254 ib0 rocky [] 10.1.0.1 [quiet nosmt] n1 /var/lib/warewulf/chroots"
	files, err := render(t, newImportedSite(t, "", map[string]string{"/x.ww": template}), "n1")
	if err != nil || files["/x"] != want {
		t.Errorf("got %q, %v; want %q", files["/x"], err, want)
	}
}

func TestANodeWithoutTheProfileOfTheImportGetsTheExports(t *testing.T) {
	s := newImportedSite(t, "4.6", map[string]string{"/x.ww": "{{range .Nfs.ExportsExtended}}{{.Path}}{{end}}"})
	if files, err := render(t, s, "n3"); err != nil || files["/x"] != "/home/opt" {
		t.Errorf("got %q, %v; want /home/opt", files["/x"], err)
	}
}

func TestOldTemplatesNameTheirFiles(t *testing.T) {
	for name, test := range map[string]struct {
		template string
		want     map[string]string
	}{
		"the line of the call is dropped": {
			"# {{file \"a\"}} #\n\n1\n{{file \"b\"}}\n2", map[string]string{"/etc/a": "\n1\n", "/etc/b": "2"}},
		"the first file has what precedes it": {"0\n{{file \"a\"}}\n1\n", map[string]string{"/etc/a": "0\n1\n"}},
		"no name is absolute":                 {"{{file \"/a\"}}\n1", map[string]string{"/etc/a": "1"}},
		"no file without disks":               {"{{IgnitionJson}}", map[string]string{}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := render(t, newImportedSite(t, "4.5", map[string]string{"/etc/x.ww": test.template}), "n2")
			if err != nil || !maps.Equal(got, test.want) {
				t.Errorf("%q gives %q, %v; want %q", test.template, got, err, test.want)
			}
		})
	}
}

func TestImportedHostsFileNamesTheOldServer(t *testing.T) {
	s := newImportedSite(t, "4.6", map[string]string{"/etc/hosts.ww": "{{.Ipaddr}} {{.BuildHost}} warewulf"})
	files, err := render(t, after(t, s, fleet.SetOverlayVersion{Version: fleet.OverlayVersion}), "n1")
	if want := "10.1.0.9 admin warewulf"; err != nil || files["/etc/hosts"] != want {
		t.Errorf("got %q, %v; want %q", files["/etc/hosts"], err, want)
	}
}

func TestImportedTemplatesSeeTheFullNamesThatNodesHad(t *testing.T) {
	for release, template := range map[string]string{
		"4.5": "{{.Id}} {{.ThisNode.Id.Get}}",
		"4.6": "{{.Id}} {{.ThisNode.Id}}",
	} {
		s := newImportedSite(t, release, map[string]string{"/x.ww": template})
		s = withNode(t, s, "n2", func(n *fleet.Node) { n.FullHostname = new(true) })
		for origin, want := range map[string]string{
			`{}`:                   "n2 n2",
			`{"full_names": true}`: "n2.cluster.example n2.cluster.example",
		} {
			if files, err := render(t, withOrigin(t, s, origin), "n2"); err != nil || files["/x"] != want {
				t.Errorf("%s with %s: got %q, %v; want %q", release, origin, files["/x"], err, want)
			}
		}
	}
}

func TestShippedTemplatesIgnoreTheReleaseOfTheirOverlay(t *testing.T) {
	s := newImportedSite(t, "", map[string]string{"/x.ww": "{{.Kernel.Args}}"})
	contents := func(s *Site) map[string]string {
		r := NewRenderer()
		r.SetSite(s)
		all, err := r.Render("n1", fleet.ImageRef{})
		if err != nil {
			t.Fatal(err)
		}
		files := map[string]string{}
		for _, f := range all.Files {
			files[f.Path] = string(f.Content)
		}
		return files
	}
	want := contents(s)
	for _, name := range fleet.AllShippedOverlays() {
		s = withRelease(t, s, name, "4.4")
	}
	got := contents(s)
	delete(got, "/x")
	if delete(want, "/x"); !maps.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

func TestResultsOfImportedTemplatesFollowChanges(t *testing.T) {
	s := newImportedSite(t, "4.6", map[string]string{
		"/args.ww":    "{{.Kernel.Args}}",
		"/gateway.ww": "{{.NetDevs.default.Gateway}}",
		"/port.ww":    "{{.Warewulf.Port}}",
		"/all.ww":     "{{range .AllNodes}}{{.ContainerName.Get}}{{end}}",
	})
	r := NewRenderer()
	check := func(path, want string) {
		t.Helper()
		r.SetSite(s)
		all, err := r.Render("n1", fleet.ImageRef{})
		got := string(ByPath(all.Files, nil)[path][0].Content)
		if err != nil || got != want {
			t.Errorf("%s is %q, %v; want %q", path, got, err, want)
		}
	}
	check("/args", "[quiet nosmt]")
	s = withRelease(t, s, "site", "4.5")
	check("/args", "quiet nosmt")
	check("/gateway", "")
	s = withNode(t, s, "n1", func(n *fleet.Node) {
		n.Interfaces = slices.Clone(n.Interfaces)
		n.Interfaces[0].Gateway = netip.MustParseAddr("10.1.0.254") // which its network has, too
	})
	check("/gateway", "10.1.0.254")
	s = withOrigin(t, s, `{"conf": {"warewulf": {"port": 1}}}`)
	check("/port", "1")
	check("/all", "rocky")
}

func TestCheckReadsTemplatesAsTheirReleaseDoes(t *testing.T) {
	for name, test := range map[string]struct{ template, want string }{
		"a right template":  {`{{tr .NetDevs.default.Gateway "." "-"}}{{.Ipmi.Ipaddr}}`, ""},
		"a missing tag":     {`{{.ThisNode.Tags.rol.Get}}`, `{{ .ThisNode.Tags.rol.Get }} is not set`},
		"a misspelt device": {`{{.NetDevs.IB_b.Device}}`, `IB_a`},
		"a missing field":   {`{{.Id.Print}}`, `can't evaluate field Print`},
		"a missing link":    {`{{ImportLink "/etc/x"}}`, "has not stored the link /etc/x"},
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRenderer()
			r.SetSite(newImportedSite(t, "4.5", map[string]string{"/x.ww": test.template}))
			failures, err := r.Check("n1", []string{"site"})
			got := ""
			for _, f := range failures {
				got += f.Reason
			}
			if err != nil || !strings.Contains(got, test.want) || test.want == "" && got != "" {
				t.Errorf("%s: got %q, %v; want %q", test.template, got, err, test.want)
			}
		})
	}
}

func TestTraceFindsComputedNames(t *testing.T) {
	s := newImportedSite(t, "4.6", map[string]string{
		"/a.ww": `{{Include (print .Paths.Sysconfdir "/group")}}`,
		"/b.ww": `{{Include (Include "next")}}{{Include (print "keys/" .Id)}}{{Include "banner"}}`,
		"/c.ww": `{{ImportLink "/etc/link"}}{{.Ipaddr}}`,
	})
	o, _ := s.State.Overlay("site")
	var got []Read
	TraceReads(&Site{State: s.State, Content: s.Content, Secrets: s.Secrets}, o, func(r Read) ([]byte, bool) {
		got = append(got, r)
		return []byte("/etc/last\n"), r.Path == "/etc/warewulf/next" || r.Kind == ReadLink
	})
	want := []Read{
		{"/a.ww", ReadFile, "/usr/local/etc/group", ""},
		{"/b.ww", ReadFile, "/etc/warewulf/next", ""},
		{"/b.ww", ReadFile, "/etc/last", ""},
		{"/b.ww", ReadFile, "/etc/warewulf/keys/n1", "n1"},
		{"/c.ww", ReadLink, "/etc/link", ""},
		{"/c.ww", ReadServer, "", ""},
		{"/b.ww", ReadFile, "/etc/warewulf/keys/n2", "n2"},
		{"/b.ww", ReadFile, "/etc/warewulf/keys/n3", "n3"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}
