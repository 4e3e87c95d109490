package overlay

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// withOwnSecrets gives n1 and n2 secrets of their own. n3 has none.
func withOwnSecrets(s *Site, paths ...string) *Site {
	s.OwnPaths = paths
	s.OwnSecrets = func(node string, from int) (OwnSecrets, error) {
		own := OwnSecrets{}
		for _, path := range paths {
			if node != "n3" && from > 0 {
				own[path] = nil
			} else if node != "n3" {
				own[path] = []byte(node + ":x:2000:2000::/:/bin/sh")
			}
		}
		return own, nil
	}
	return s
}

func TestANodeGetsOnlyItsOwnSecret(t *testing.T) {
	for name, c := range map[string]struct{ stored, template, want string }{
		"one path":            {"/key", `{{ Secret "/key" }}`, "n1 n2 -"},
		"Include":             {"/key", `{{ Include "/key" }}`, "n1 n2 -"},
		"a path by the name":  {"/keys/{node}", `{{ Include (print "/keys/" .Id) }}`, "n1 n2 -"},
		"the name twice":      {"/{node}/{node}.key", `{{ Include (print "/" .Id "/" .Id ".key") }}`, "n1 n2 -"},
		"another node's name": {"/keys/{node}", `{{ Include "/keys/n1" }}`, "n1 - -"},
		"all names":           {"/keys/{node}", `{{ range .AllNodes }}{{ print "/keys/" .Id | Include }}{{end}}`, "n1 n2 -"},
		"before a shared one": {"/etc/warewulf/banner", `{{ Secret "/etc/warewulf/banner" }}`, "n1 n2 shared"},
		"merged accounts":     {"/etc/passwd", `{{ .Passwd }}`, "n1 n2 -"},
	} {
		r := NewRenderer() // one for all nodes, since it keeps results
		r.SetSite(withOwnSecrets(newSite(t, map[string]string{"/f.ww": c.template}), c.stored))
		var got []string
		for _, node := range []string{"n1", "n2", "n3"} {
			all, err := r.Render(node, fleet.ImageRef{})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			f, found := ByPath(all.Files, nil)["/f"][0], ""
			for text, owner := range map[string]string{"n1:x": "n1", "n2:x": "n2", "STOP": "shared"} {
				if strings.Contains(string(f.Content), text) && f.Secret {
					found += owner
				}
			}
			if found == "" {
				found = "-"
			}
			got = append(got, found)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the nodes have the secrets of %q, want %s", name, got, c.want)
		}
	}
}

func TestOwnSecretsLeaveOtherResultsShared(t *testing.T) {
	s := newSite(t, map[string]string{"/f.ww": `{{ Include "/etc/munge/munge.key" }}`})
	r, executed := NewRenderer(), 0
	r.announce = func(_, _, path string) {
		if path == "/f.ww" {
			executed++
		}
	}
	r.SetSite(withOwnSecrets(s, "/etc/keys/{node}", "/key"))
	for _, node := range []string{"n1", "n2", "n3"} {
		if _, err := r.Render(node, fleet.ImageRef{}); err != nil {
			t.Fatal(err)
		}
	}
	if executed != 1 {
		t.Errorf("the template of a shared secret ran %d times, want once", executed)
	}
}

func TestAStoredPathHasTheNameOnlyAsAWholeWord(t *testing.T) {
	for path, want := range map[string]string{
		"/keys/n1": "/keys/{node}", "/n1/host-n1.example.key": "/{node}/host-{node}.example.key",
		"/keys/n10": "/keys/n10", "/admin1": "/admin1",
	} {
		if got := StoredSecretPath("n1", path); got != want || SecretPathOn("n1", got) != path {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func TestAPathNamesTheNodeOfItsSecret(t *testing.T) {
	for _, c := range []struct{ stored, path, want string }{
		{"/keys/{node}", "/keys/n10", "n10"},
		{"/{node}/host-{node}.key", "/n1/host-n1.key", "n1"},
		{"/{node}/host-{node}.key", "/n1/host-n2.key", ""},
		{"/{node}/host-{node}.key", "/n1/host-n10.key", ""},
		{"/keys/{node}", "/keys/", ""},
		{"/keys/{node}", "/k", ""},
		{"/keys/{node}", "/other/n1", ""},
		{"/keys/n1", "/keys/n1", ""},
	} {
		if got, ok := NodeInSecretPath(c.stored, c.path); ok != (c.want != "") || ok && got != c.want {
			t.Errorf("%s as %s: got %q, %t; want %q", c.stored, c.path, got, ok, c.want)
		}
	}
}

func TestACheckReadsASecretOfANodeOnlyIfItsContentMatters(t *testing.T) {
	const failing = `{{ fail "wrong" }}{{ end }}`
	worker := newWorker(t)
	for name, c := range map[string]struct {
		path, template string
		reads          bool
		fails          string
	}{
		"a copy":             {"/f.ww", `a {{ Secret "/key" }} b`, false, ""},
		"a piped path":       {"/f.ww", `{{ print "/k" "ey" | Include }}`, false, ""},
		"a comparison":       {"/f.ww", `{{ if contains "n2" (Include "/key") }}` + failing, true, "n2"},
		"a pipeline":         {"/f.ww", `{{ if Include "/key" | contains "n1" }}` + failing, true, "n1"},
		"a variable":         {"/f.ww", `{{ $k := Include "/key" }}{{ if contains "n1" $k }}` + failing, true, "n1"},
		"a path in a secret": {"/f.ww", `{{ Include (Include "/key") }}`, true, ""},
		"merged accounts":    {"/f.ww", `{{ if contains "n2" .Passwd }}` + failing, true, "n2"},
		"an inspected file":  {"/etc/group.ww", `{{ Include "/key" }}`, true, ""},
	} {
		s := withOwnSecrets(newSite(t, map[string]string{c.path: c.template}), "/etc/passwd", "/key")
		read, secretsOf := false, s.OwnSecrets
		s.OwnSecrets = func(node string, from int) (OwnSecrets, error) {
			read = read || from == 0
			return secretsOf(node, from)
		}
		failures, err := worker.Check(t.Context(), s, []string{"n1", "n2", "n3"}, func(int) {})
		failed := ""
		for _, f := range failures {
			if f.Level == Fatal {
				failed += f.Node
			}
		}
		if err != nil || read != c.reads || failed != c.fails {
			t.Errorf("%s: read: %t, want %t; %q failed, want %q: %v, %v", name, read, c.reads, failed, c.fails, failures, err)
		}
	}
}
