package xcat

import (
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/shell"
)

func TestAdviceHasOnlyValidValuesAsOneWord(t *testing.T) {
	const forwarders = "a';touch$IFS'ran';'x,[fd00::53]:5353,10.0.0.250,192.0.2.53" // the third is the controller
	_, notes := importTexts(t, newCluster(t), nil,
		"clustersite:\n    objtype=site\n    forwarders="+forwarders+"\nn1:\n    objtype=node\n")
	_, advice, _ := strings.Cut(notes, "samara cluster set --dns-forward ")
	advice, _, _ = strings.Cut(advice, "\n")
	if got := shell.Words(t, "sh", advice); !slices.Equal(got, []string{"[fd00::53]:5353,192.0.2.53"}) {
		t.Errorf("got the words %q from the notes\n%s", got, notes)
	}
}

func TestNotesAboutXCATsServerAreTrue(t *testing.T) {
	const needsAnother, twoServers = "nodes need another", "--migrate-from"
	for name, c := range map[string]struct {
		master, subnet, text string
		want                 bool
	}{
		"a new network":         {"10.5.0.9", "10.5.0.0", needsAnother, true},
		"a network that stays":  {"10.0.0.9", "10.0.0.0", needsAnother, false},
		"another server":        {"10.0.0.9", "10.0.0.0", twoServers, true},
		"the controller itself": {"10.0.0.250", "10.0.0.0", twoServers, false},
	} {
		_, notes := importTexts(t, newCluster(t), nil, "clustersite:\nmaster="+c.master+"\nnameservers="+c.master+
			"\nn:\nobjtype=network\nmask=255.255.255.0\ngateway=<xcatmaster>\nnet="+c.subnet+"\n")
		if strings.Contains(notes, c.text) != c.want {
			t.Errorf("%s: want %q in the notes: %t\n%s", name, c.text, c.want, notes)
		}
	}
}
