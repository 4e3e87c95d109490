package overlays

import (
	"crypto/sha256"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAReadableModeHoldsOnlyForTheSecretsThatItWasChosenFor(t *testing.T) {
	const first, second = `{{ Include "/a" }}`, `{{ Include "/b" }}`
	contents := fileContents{}
	template := func(text string, mode fleet.Permissions) []fleet.OverlayFile {
		f := fleet.OverlayFile{Path: "/k.ww", Mode: mode, Size: int64(len(text)), Digest: sha256.Sum256([]byte(text))}
		contents[f.Digest] = []byte(text)
		return []fleet.OverlayFile{f}
	}
	for name, c := range map[string]struct {
		text               string
		stored, sent, want fleet.Permissions
	}{
		"confirmed as harmless": {second, 0o444, 0o444, 0o600},
		"chosen for all":        {second, 0o644, 0o644, 0o600},
		"a program":             {second, 0o555, 0o555, 0o700},
		"chosen for a group":    {second, 0o640, 0o640, 0o640},
		"chosen with the text":  {second, 0o600, 0o644, 0o644},
		"the same secret":       {"edited " + first, 0o444, 0o444, 0o444},
	} {
		put := fleet.Put(fleet.Overlay{Name: "site", Files: template(first, c.stored)})
		put.Holders = []string{"head1"}
		got := withPrivateModes(statetest.Cluster(t, put), "site", template(c.text, c.sent), contents, nil)
		if got[0].Mode != c.want {
			t.Errorf("%s: got %s, want %s", name, got[0].Mode, c.want)
		}
	}
}
