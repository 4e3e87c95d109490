//go:build system

package ha

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func TestOperationsEndTheProcessesOfUsersOnlyIfThatIsAccepted(t *testing.T) {
	t.Parallel()
	s := newScene(t, "users", nil)
	used := func(r *fleet.Report) { r.UserProcesses = new(true) }
	s.samara(t, "profile", "add", "login", "--max-down", "1")
	for _, node := range []string{"login1", "login2"} {
		s.other(node).boot(t, sound, "--profile", "login")
	}
	at := s.fourth
	eventually(t, "both to be known", func() (bool, string) { return at.status(t).Nodes["ready"] == 2, "" })
	at.samara(t, "maintenance", "start", "login2", "-m", "disks") // which uses the budget up
	reboot := at.detach(t, "reboot", "login1", "--drain")

	s.machines["login1"].set(used)
	eventually(t, "a dry run to list the harm", func() (bool, string) {
		var v api.RolloutView
		must(t, json.Unmarshal([]byte(at.samara(t, "reboot", "login1", "--drain", "--dry-run", "-o", "json")), &v))
		return len(v.Harms) == 1 && v.Harms[0].Kind == fleet.HarmEndJobs, fmt.Sprint(v.Harms)
	})
	for _, command := range []string{
		"reboot login1 --drain", "power soft login1 --drain", "rollout start --reboot login1",
		"maintenance start login1 -m fan", "cluster stop",
	} {
		words := []string{"login1: users have processes there", "add --end-jobs"}
		at.refused(t, 2, words, append(strings.Fields(command), "--yes")...)
	}

	at.samara(t, "maintenance", "end", "login2")
	var status result
	eventually(t, "the reboot to wait for the users", func() (bool, string) {
		status.out = strings.ReplaceAll(at.samara(t, "operation", "status", reboot), reboot, "NAME")
		return strings.Contains(status.out, "until users have no processes"), status.out
	})
	at.samara(t, at.suggested(t, status, "samara operation resume NAME --end-jobs", "NAME="+reboot)...)
	at.samara(t, "operation", "watch", reboot)

	s.machines["login1"].set(used)
	at.samara(t, "reboot", "login1", "--drain", "--yes", "--end-jobs")
}
