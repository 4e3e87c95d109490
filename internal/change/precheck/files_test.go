package precheck

import (
	"crypto/sha256"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// storedTemplate is a FileChecker for a cluster without nodes, whose overlays have one content.
type storedTemplate struct {
	FileChecker
	text string
}

func (s storedTemplate) Content(fleet.Digest) ([]byte, error) { return []byte(s.text), nil }

func TestOpeningAPrivateSecretIsAHarm(t *testing.T) {
	const secret, include = `{{ Secret "/k" }}`, `{{ Include "/k" }}`
	type modes struct{ directory, file fleet.Permissions }
	private, open := modes{0o755, 0o600}, modes{0o755, 0o644}
	for name, c := range map[string]struct {
		text          string
		before, after modes
		options       Options
		imports       bool
		harms         int
	}{
		"an older export":       {text: include, before: private, after: open, harms: 1},
		"an import":             {text: include, before: private, after: open, imports: true, harms: 1},
		"a revert":              {text: secret, before: private, after: open, options: Options{Reverts: true}, harms: 1},
		"a rollback":            {text: secret, before: private, after: open, options: Options{Restores: true}, harms: 1},
		"no mode afterwards":    {text: include, before: private, after: modes{0o755, 0}, harms: 1},
		"private by default":    {text: secret, before: modes{0o755, 0}, after: open, harms: 1},
		"an opened directory":   {text: include, before: modes{0o700, 0o644}, after: open, harms: 1},
		"a chmod":               {text: include, before: private, after: open, options: Options{ChoosesModes: true}},
		"no secret":             {text: "{{ .Id }}", before: private, after: open},
		"readable before":       {text: include, before: modes{0o755, 0o444}, after: open},
		"opened to a group":     {text: include, before: private, after: modes{0o755, 0o640}},
		"still private as such": {text: secret, before: private, after: modes{0o755, 0}},
	} {
		put := func(m modes) fleet.Edit {
			edit := fleet.Put(fleet.Overlay{Name: "site", Files: []fleet.OverlayFile{
				{Path: "/app", Type: fleet.TypeDirectory, Mode: m.directory},
				{Path: "/app/k.ww", Mode: m.file, Size: int64(len(c.text)), Digest: sha256.Sum256([]byte(c.text))},
			}})
			edit.Holders, edit.Import = []string{"head1"}, c.imports
			return edit
		}
		checker := checkerOfN1()
		checker.Files, checker.Options, checker.ReadsSecrets = storedTemplate{text: c.text}, c.options, true
		got, err := checker.Check(t.Context(), statetest.Cluster(t, put(c.before)), fleet.Entry{Command: put(c.after)})
		if err != nil || len(got.Harms) != c.harms || c.harms > 0 && got.Harms[0].Kind != fleet.HarmExposeSecrets {
			t.Errorf("%s: got %v, %v; want %d harms that expose secrets", name, got.Harms, err, c.harms)
		}
	}
}
