package overlay

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// after returns a site after a command.
func after(t *testing.T, s *Site, c fleet.Command) *Site {
	t.Helper()
	next := *s
	var err error
	if next.State, err = s.State.Apply(fleet.Entry{Command: c, At: time.Unix(1e9, 0)}, s.State.Revision()+1); err != nil {
		t.Fatal(err)
	}
	return &next
}

// withNode returns a site after a change of one node, which is a copy of n1 without interfaces if it is new.
func withNode(t *testing.T, s *Site, name string, change func(*fleet.Node)) *Site {
	t.Helper()
	n, exists := s.State.Node(name)
	if !exists {
		n, _ = s.State.Node("n1")
		n.Name, n.Interfaces = name, nil
	}
	change(&n)
	return after(t, s, fleet.Put(n))
}

// siteWithImage returns newSite with an image for n1 that has the user and the group ada. owned are files that get an
// owner, as PATH=USER:GROUP.
func siteWithImage(t *testing.T, files map[string]string, owned ...string) *Site {
	t.Helper()
	s := newSite(t, files)
	addImage(t, s)
	s.ImageFile = func(_ fleet.ImageRef, path string) ([]byte, error) {
		if path != usersFile && path != groupsFile {
			return nil, fs.ErrNotExist
		}
		return []byte("root:x:0:\nada:x:1000:\n"), nil
	}
	o, _ := s.State.Overlay("site")
	o.Files = slices.Clone(o.Files)
	for _, one := range owned {
		path, owner, _ := strings.Cut(one, "=")
		f := &o.Files[slices.IndexFunc(o.Files, func(f fleet.OverlayFile) bool { return f.Path == path })]
		f.Owner, f.Group, _ = strings.Cut(owner, ":")
	}
	s = after(t, s, fleet.Put(o))
	return withNode(t, s, "n1", func(n *fleet.Node) { n.Image = fleet.ImageRef{Name: "debian"} })
}

// summary returns failures as "LEVEL NODE: overlay NAME: REASON", one on each line.
func summary(failures []*Failure) string {
	var b strings.Builder
	for _, f := range failures {
		level := map[Level]string{Fatal: "fatal", Wrong: "wrong", Waiting: "waiting", Warning: "warning"}[f.Level]
		fmt.Fprintf(&b, "%s %s: %s\n", level, f.Node, f.What())
	}
	return b.String()
}

func newChecker(t *testing.T) *Checker {
	t.Helper()
	c := NewChecker(newWorker(t).program)
	t.Cleanup(c.Close)
	return c
}

func check(t *testing.T, w *Worker, s *Site, nodes ...string) []*Failure {
	t.Helper()
	failures, err := w.Check(t.Context(), s, nodes, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	return failures
}

func TestCheckFindsWhatIsWrong(t *testing.T) {
	type files = map[string]string
	w := newWorker(t)
	for name, c := range map[string]struct {
		files files
		owned []string
		want  []string // a part of each failure
	}{
		"nothing":          {files: files{"/x.ww": `{{ if .Tags.x }}{{ .Tags.x }}{{ end }}{{ .Tags.y | default "" }}`}},
		"two templates":    {files: files{"/x.ww": "{{ .A }}", "/y.ww": "{{ .B }}"}, want: []string{"x.ww:1", "y.ww:1"}},
		"words in a text":  {files: files{"/x.ww": "# <no value> <nil>"}},
		"a dropped value":  {files: files{"/x.ww": `{{ .Tags.x }}{{ file "y" }}`}},
		"a known owner":    {files: files{"/x": "a", "/y": "b"}, owned: []string{"/x=ada:ada", "/y=4711:root"}},
		"an overlay's own": {files: files{"/x": "a", usersFile: "bob:x:1:\n"}, owned: []string{"/x=bob:"}},
		"a rendered owner": {files: files{"/x": "a", usersFile + ".ww": "{{ .Id }}:x:1:\n"}, owned: []string{"/x=n1:"}},
		"a mistyped tag": {
			files: files{"/x.ww": "\n{{ range until 2 }}{{ $.Tags.rol }}{{ end }}"},
			want:  []string{`wrong n1: overlay site: x.ww:2:22: {{ $.Tags.rol }} is not set`},
		},
		"its hint":            {files: files{"/x.ww": "{{ .Tags.rol }}"}, want: []string{"did you mean role?"}},
		"a mistyped resource": {files: files{"/x.ww": "{{ .Resources.rr.a }}"}, want: []string{"did you mean r?"}},
		"in a file's name":    {files: files{"/x.ww": `{{ file (print .Tags.x) }}`}, want: []string{`has "<nil>"`}},
		"a missing address":   {files: files{"/x.ww": "{{ .NetDevs.ib0.Ipaddr }}"}, want: []string{"warning n1"}},
		"an included secret": {
			files: files{"/x.ww": `{{ Include "baner" }}`},
			want:  []string{"warning n1: overlay site: x.ww includes nothing: there is no secret file /etc/warewulf/baner"},
		},
		"a required secret": {files: files{"/x.ww": `{{ Secret "baner" }}`}, want: []string{"mean /etc/warewulf/banner?"}},
		"a readable secret": {files: files{"/x.ww": `{{ Include "banner" }}`}, want: []string{"all users can read"}},
		"a mistyped image":  {files: files{"/x.ww": `{{ IncludeFrom "debain" "/x" }}`}, want: []string{"mean debian?"}},
		"an image's file":   {files: files{"/x.ww": `{{ IncludeFrom "debian" "/x" }}`}, want: []string{"has no file /x"}},
		"unknown owners": {
			files: files{"/x.ww": "a"}, owned: []string{"/x.ww=adda:wheel"},
			want: []string{"fatal n1: overlay site: /x: /etc/passwd of image debian:3 has no user adda", "no group wheel"},
		},
		"an owner that an overlay takes away": {
			files: files{"/x": "a", usersFile: "bob:x:1:\n"}, owned: []string{"/x=ada:"},
			want: []string{"/etc/passwd of overlay site has no user ada"},
		},
		"no user for Slurm": {
			files: files{slurmConfFile + ".ww": "SlurmUser=slurm\nSlurmdUser=root\n"},
			want:  []string{"warning n1: overlay site: slurmd does not start without the user slurm"},
		},
		"no user for a plain slurm.conf": {
			files: files{slurmConfFile: "SlurmUser=ada\nSlurmdUser=bob\n"},
			want:  []string{"the user bob of slurm.conf, which /etc/passwd of image debian:3 lacks"},
		},
		"Slurm's user from an overlay": {files: files{slurmConfFile: "SlurmUser=slurm\n", usersFile: "slurm:x:901:\n"}},
		"a file in place of a directory": {
			files: files{"/x.ww": `{{ file "/etc/hosts/y" }}`}, want: []string{"but overlay hosts has a file there"},
		},
		"too much": {
			files: files{"/x": strings.Repeat("x", 16<<20), "/y": strings.Repeat("x", 16<<20)}, want: []string{"32 MiB"},
		},
	} {
		got := check(t, w, siteWithImage(t, c.files, c.owned...), "n1")
		if len(got) != len(c.want) {
			t.Errorf("%s: %s; want %q", name, summary(got), c.want)
			continue
		}
		for i, want := range c.want {
			if text := summary(got[i : i+1]); !strings.Contains(text, want) {
				t.Errorf("%s: %s; want %q", name, text, want)
			}
		}
	}
}

// What a controller cannot read is not taken for empty, and is read again.
func TestAnErrorIsNoAbsence(t *testing.T) {
	const template = `{{ IncludeFrom .ImageName "/etc/passwd" }}`
	for name, without := range map[string]func(s *Site, gone *bool){
		"an image": func(s *Site, gone *bool) {
			read := s.ImageFile
			s.ImageFile = func(image fleet.ImageRef, path string) ([]byte, error) {
				if *gone {
					return nil, errors.New("no such blob")
				}
				return read(image, path)
			}
		},
		"a template": func(s *Site, gone *bool) {
			read := s.Content
			s.Content = func(d fleet.Digest) ([]byte, error) {
				if *gone {
					return nil, fs.ErrNotExist
				}
				return read(d)
			}
		},
	} {
		w, gone := newWorker(t), true
		s := withNode(t, siteWithImage(t, map[string]string{"/x.ww": template}), "n2", func(n *fleet.Node) {
			n.SystemOverlays = nil
		})
		without(s, &gone)
		if got := check(t, w, s, "n1", "n2"); len(got) == 0 ||
			slices.ContainsFunc(got, func(f *Failure) bool { return !f.Unavailable || f.Node != "n1" }) {
			t.Errorf("without %s: %s; want n1 to be unavailable", name, summary(got))
		}
		gone = false
		if got, failures := renderAll(t, w, s); !strings.HasPrefix(got["n1"], "root:") || len(failures) > 0 {
			t.Errorf("with %s again: %q, %s", name, got, summary(failures))
		}
	}
	s := newSite(t, map[string]string{"/x": "plain"})
	s.Holds = func(d fleet.Digest) bool { return d != sha256.Sum256([]byte("plain")) }
	if got := check(t, newWorker(t), s, "n1"); len(got) != 1 || !got[0].Unavailable {
		t.Errorf("without the content of a plain file: %s", summary(got))
	}
}

func TestProofBlamesOnlyTheChange(t *testing.T) {
	tag := func(key, value string) func(*fleet.Node) {
		return func(n *fleet.Node) { n.Tags = cloneWith(n.Tags, key, value) }
	}
	const (
		own    = `{{ if .Tags.bad }}{{ fail "bad" }}{{ end }}`
		others = `{{ range .AllNodes }}{{ if and .Tags.bad (ne .Id $.Id) }}{{ fail "other" }}{{ end }}{{ end }}`
		unset  = "{{ .Tags.unset }}"
	)
	w := newChecker(t)
	for name, c := range map[string]struct {
		templates []string
		node      string
		change    func(*fleet.Node)
		want      string // the nodes that fail
	}{
		"a harmless change":           {[]string{own, others}, "n2", tag("a", "b"), ""},
		"the node itself":             {[]string{own}, "n2", tag("bad", "1"), "n2"},
		"nodes that read it":          {[]string{others}, "n2", tag("bad", "1"), "n1 n3"},
		"a failure that it had":       {[]string{"{{ .A }}"}, "n2", tag("a", "b"), ""},
		"another one behind that":     {[]string{"{{ .A }}", own}, "n2", tag("bad", "1"), "n2"},
		"a new node that cannot boot": {[]string{"{{ .A }}"}, "n4", tag("a", "b"), "n4"},
		"a new node like the others":  {[]string{unset}, "n4", tag("a", "b"), ""},
		"a new node that lacks a tag": {[]string{"{{ .Tags.role }}"}, "n4", func(n *fleet.Node) { n.Tags = nil }, "n4"},
	} {
		files := map[string]string{}
		for i, text := range c.templates {
			files[fmt.Sprintf("/%d.ww", i)] = text
		}
		before := newSite(t, files)
		proof := Proof{before, withNode(t, before, c.node, c.change), []string{c.node}, true}
		failures, err := w.Prove(t.Context(), proof, func(int, int) {})
		var nodes []string
		for _, f := range failures {
			nodes = append(nodes, f.Node)
		}
		if got := strings.Join(nodes, " "); got != c.want || err != nil {
			t.Errorf("%s: %v, %s; want failures of %q", name, err, summary(failures), c.want)
		}
	}
}

// The overlay version decides on the munge key's last byte, and on whose file wins.
func TestOverlayVersionsDiffer(t *testing.T) {
	old := newSite(t, map[string]string{"/etc/hosts": "10.1.0.8 store1\n"})
	old = withNode(t, old, "n1", func(n *fleet.Node) { n.SystemOverlays = []string{"site", "munge"} })
	next := after(t, old, fleet.SetOverlayVersion{Version: 2})
	w := newWorker(t)
	for s, want := range map[*Site]struct{ hosts, key, failures string }{
		old:  {"hosts", "\x00\x01\xff", "replaced by that of the default overlay hosts"},
		next: {"site", "\x00\x01\xff\n", "fewer than 32 bytes"},
	} {
		r := NewRenderer()
		r.SetSite(s)
		all, err := r.Render("n1", fleet.ImageRef{})
		files := ByPath(all.Files, nil)
		hosts, key := files["/etc/hosts"][0].Overlay, string(files["/etc/munge/munge.key"][0].Content)
		if hosts != want.hosts || key != want.key || err != nil {
			t.Errorf("version %d: hosts of %s, key %q, %v; want %+v", s.State.OverlayVersion(), hosts, key, err, want)
		}
		got := summary(check(t, w, s, "n1"))
		if !strings.Contains(got, want.failures) || strings.Contains(got, "wrong") != (s == old) {
			t.Errorf("version %d: %s; want %q", s.State.OverlayVersion(), got, want.failures)
		}
	}
	changes, err := newChecker(t).Compare(t.Context(), old, next, NodeNames(old.State), func(int, int) {})
	got := map[string]FileChange{}
	for _, c := range changes {
		got[c.Path] = c
	}
	if hosts := got["/etc/hosts"]; err != nil || len(hosts.Nodes) != 3 || !strings.Contains(hosts.Diff, "+10.1.0.8") {
		t.Errorf("the change of /etc/hosts: %+v, %v", hosts, err)
	}
	if key := got["/etc/munge/munge.key"]; key.Diff != "the content differs, and is secret\n" {
		t.Errorf("the change of the key: %+v", key)
	}
}

func TestRenamingANodeChangesWhatOthersRead(t *testing.T) {
	s := newSite(t, map[string]string{"/x.ww": "{{ range .AllNodes }}{{ .Id }}{{ end }}"})
	n, _ := s.State.Node("n3")
	n.Name = "n9"
	rename := fleet.Put(n)
	rename.Deletes = fleet.Delete(fleet.ObjectNode, "n3").Deletes
	w := newWorker(t)
	renderAll(t, w, s)
	if got, _ := renderAll(t, w, after(t, s, rename)); got["n1"] != "n1n2n9" {
		t.Errorf("after n3 became n9, n1 has %q", got["n1"])
	}
}

func TestACheckLeavesNoHostKeysBehind(t *testing.T) {
	keys := func(checkFirst bool) (all []string) {
		r := NewRenderer()
		r.SetSite(newSite(t, nil))
		for _, node := range []string{"n1", "n2"} {
			if checkFirst {
				if failures, err := r.Check(node, nil); err != nil || len(failures) > 0 {
					t.Fatal(err, summary(failures))
				}
			}
			files, err := r.Render(node, fleet.ImageRef{})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, string(ByPath(files.Files, nil)["/etc/ssh/ssh_host_ed25519_key"][0].Content))
		}
		return all
	}
	if got, want := keys(true), keys(false); !slices.Equal(got, want) || got[0] == got[1] {
		t.Errorf("after a check nodes get the keys %q, want %q", got, want)
	}
}

func TestAPartitionIsEmptyOnlyIfAllNodesSaySo(t *testing.T) {
	s := after(t, newSite(t, nil), fleet.SetOverlayVersion{Version: 2})
	s = withNode(t, s, "n2", func(n *fleet.Node) {
		n.Tags = map[string]string{"slurm": "CPUs=2", "slurm_partitions": "b"}
	})
	next := withNode(t, s, "n1", func(n *fleet.Node) {
		n.Tags, n.RuntimeOverlays = map[string]string{"slurm": "CPUs=2"}, []string{"slurm"}
		n.Resources = map[string]fleet.Resource{"slurm": `{"partitions":{"b":"MaxTime=5","mian":"MaxTime=60"}}`}
	})
	w := newWorker(t)
	got, err := newChecker(t).Prove(t.Context(), Proof{s, next, []string{"n1"}, true}, func(int, int) {})
	if len(got) > 0 || err != nil {
		t.Errorf("the proof for one node: %s, %v; want nothing", summary(got), err)
	}
	if got := check(t, w, next, "n1"); len(got) != 1 || !strings.HasSuffix(got[0].Reason, "did you mean main?") {
		t.Errorf("the check: %s; want a warning of the partition mian", summary(got))
	}
}
