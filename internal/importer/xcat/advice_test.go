package xcat

import (
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/shell"
)

func TestAdviceHasAnImportedValueAsOneWord(t *testing.T) {
	const value = "a';touch$IFS'ran';'x"
	_, notes := importTexts(t, newCluster(t), nil,
		"clustersite:\n    objtype=site\n    forwarders="+value+"\nn1:\n    objtype=node\n")
	_, advice, _ := strings.Cut(notes, "samara cluster set --dns-forward ")
	advice, _, _ = strings.Cut(advice, "\n")
	if got := shell.Words(t, "sh", advice); !slices.Equal(got, []string{value}) {
		t.Errorf("got the words %q from the notes\n%s", got, notes)
	}
}
