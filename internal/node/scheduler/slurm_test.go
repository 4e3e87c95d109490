package scheduler

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

func TestHostlistsFoldOnlyTheLastNumber(t *testing.T) {
	got := slurmHostlists([]string{"r1n1", "r1n2", "r2n1", "r2n2", "n1a", "n2a", "c09", "c10"})
	if want := []string{"c[09-10],n1a,n2a,r1n[1-2],r2n[1-2]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLongHostlistsAreSplit(t *testing.T) {
	var names, got []string
	for i := range 10_000 {
		names = append(names, fmt.Sprintf("node-%05d-that-does-not-fold", i))
	}
	for _, list := range slurmHostlists(names) {
		some, err := hostlist.Expand(list)
		if err != nil || len(list) > maxHostlist {
			t.Fatalf("a list has %d bytes: %v", len(list), err)
		}
		got = append(got, some...)
	}
	if !slices.Equal(got, names) {
		t.Errorf("the lists have %d names, want the %d that were given", len(got), len(names))
	}
}

func TestMissingCommandsAreNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	var s Scheduler = new(Slurm)
	const want = "scontrol is not installed on that controller"
	if _, err := s.Nodes(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// fakeSlurm puts scontrol and squeue into PATH, as scripts with the cases of a shell's case statement over their name
// and arguments. They can read the files idle, drained and invalid, which are records of n1. It returns a function that
// lists the commands since its last call.
func fakeSlurm(t *testing.T, cases string) (commands func() string) {
	dir := t.TempDir()
	script := "#!/bin/sh\ncd " + dir + `; echo "${0##*/} $*" >>log; case "${0##*/} $*" in ` + cases + "\nesac\n"
	for name, content := range map[string]string{
		"scontrol": script, "squeue": script, "scancel": script, "log": "", "idle": shown("IDLE", "", ""),
		"drained": shown("IDLE+DRAIN", "", "samara: fan"),
		"invalid": shown("IDLE+DRAIN+INVALID_REG", "", "samara: fan"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func() string {
		log, err := os.ReadFile(filepath.Join(dir, "log"))
		if err := errors.Join(err, os.Truncate(filepath.Join(dir, "log"), 0)); err != nil {
			t.Fatal(err)
		}
		return strings.NewReplacer("scontrol --local --all --future show nodes", "show", "scontrol update nodename=",
			"",
			"squeue --local --all --noheader --format="+jobFormat, "squeue", "\n", "; ").Replace(string(log))
	}
}

const refuseNode = "echo Invalid node name specified >&2; exit 1;;"

func TestJobsAreReadLastAndOnlyAsAnAdministrator(t *testing.T) {
	t.Setenv("SQUEUE_USERS", "mia") // it would hide the jobs of others
	t.Setenv("SLURM_CONF", "site")
	commands := fakeSlurm(t, `*update*) `+refuseNode+` *show*) cat idle;;
		squeue*) [ "$SQUEUE_USERS $SLURM_CONF $SLURM_TIME_FORMAT" = " site %s" ] && echo n[1-2];;`)
	var s Slurm
	const check = "samara_permission_check state=undrain; "
	expect := func(when, want string) {
		t.Helper()
		nodes, err := s.Nodes(t.Context())
		if got := commands(); err != nil || len(nodes) != 1 || !nodes["n1"].Busy || got != want {
			t.Errorf("%s: got %+v, %v after %q, want n1 busy after %q", when, nodes, err, got, want)
		}
	}
	expect("at first", check+"show; squeue; ")
	expect("then", "show; squeue; ")
	if err := s.Drain(t.Context(), []string{"n1"}, "fan"); err == nil || commands() == "" {
		t.Fatal("the drain has not failed")
	}
	expect("after a failure", check+"show; squeue; ")
}

func TestFailureOfACommandNeverStandsForNoJobs(t *testing.T) {
	for cases, want := range map[string]string{
		"*update*) echo Invalid user id >&2; exit 1;;":               "may not change nodes",
		"*show*) echo Munge encode failed >&2; exit 1;;":             "cannot authenticate",
		"squeue*) echo Socket timed out; exit 1;;":                   "check it with scontrol ping",
		"squeue*) printf 'a\\nb\\nc\\nd\\n' >&2; exit 1;;":           `squeue failed with "b; c; d": check that`,
		"squeue*) echo 'n[3-1]';;":                                   "check that it is Slurm's",
		"*show*) echo 'No nodes in the system';; squeue*) echo n1;;": "<nil>",
	} {
		t.Run(want, func(t *testing.T) {
			fakeSlurm(t, cases+" *show*) cat idle;;")
			if nodes, err := new(Slurm).Nodes(t.Context()); len(nodes) > 0 || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, %v", nodes, err)
			}
		})
	}
	fakeSlurm(t, "")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := new(Slurm).Nodes(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the cause of the cancellation", err)
	}
}

func TestUpdateNamesTheNodesThatItHasLeft(t *testing.T) {
	drain := func(nodes ...string) func(*Slurm) error {
		return func(s *Slurm) error { return s.Drain(t.Context(), nodes, "fan") }
	}
	undrain := func(s *Slurm) error { return s.Return(t.Context(), []string{"n1", "m1", "o1"}) }
	const drained = `show; n1 state=drain reason="samara: fan"; `
	for name, c := range map[string]struct {
		do                    func(*Slurm) error
		cases, commands, want string
	}{
		"no nodes":           {drain(), "", "", "<nil>"},
		"a drain":            {drain("n1"), "", drained, "<nil>"},
		"a drained node":     {drain("n1"), "*show*) cat drained;;", "show; ", "<nil>"},
		"an unknown node":    {drain("n2", "n1"), "", drained, "n2: not known to Slurm"},
		"a refusal":          {drain("n1"), "*update*) " + refuseNode, drained + "show; ", "n1: refused by Slurm"},
		"a wrong refusal":    {drain("n1"), "*update*) cp drained idle; " + refuseNode, drained + "show; ", "<nil>"},
		"a failure after it": {drain("n1"), "*update*) rm idle; " + refuseNode, drained + "show; ", "scontrol failed"},
		"a failed update":    {drain("n1"), "*update*) exit 1;;", drained, "scontrol failed"},
		"a failed query":     {drain("n1"), "*show*) exit 1;;", "show; ", "scontrol failed"},
		"a return": {
			undrain, "*show*) cat drained;;", `show; n1 state=undrain reason="returned by samara"; `,
			"m1,o1: not known",
		},
		"two causes": {undrain, "*show*) cat invalid;;", "show; ", "slurm.conf\nn1: invalid in Slurm"},
	} {
		t.Run(name, func(t *testing.T) {
			commands := fakeSlurm(t, c.cases+" *show*) cat idle;;")
			err := c.do(new(Slurm))
			if got := commands(); got != c.commands || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v after %q, want %q after %q", err, got, c.want, c.commands)
			}
		})
	}
}
