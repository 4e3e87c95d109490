package nodefiles

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestAnAgentThatDeletesKeepsItsAccounts(t *testing.T) {
	for running, want := range map[bool]string{
		false: "/etc/group:live /etc/hosts:live",
		true:  "/etc/group:live /etc/gshadow: /etc/hosts:live /etc/passwd: /etc/shadow:",
	} {
		files := fleet.NodeFiles{Files: []fleet.NodeFile{
			{Path: "/etc/group", Overlay: "live", Runtime: true},
			{Path: "/etc/hosts", Overlay: "live", Runtime: true},
		}}
		var got []string
		for _, f := range forDeletingAgent(files, running).Files {
			got = append(got, f.Path+":"+f.Overlay)
			if f.Overlay == "" && f.Runtime {
				t.Errorf("the agent would write an empty %s", f.Path)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("running %t: got %q, want %s", running, got, want)
		}
	}
}
