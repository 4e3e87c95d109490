//go:build system

package ha

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/explain"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/test/lab"
)

// TestEveryProblemComesStaysAndGoes makes each kind of problem, as causes has it. All controllers must show it in every
// way, with the same time after a restart of all and after the loss of the leader, until its fix is run. Kinds that
// exclude each other are in different scenes, which run side by side.
func TestEveryProblemComesStaysAndGoes(t *testing.T) {
	t.Parallel()
	scenes := map[string][]*trial{}
	for _, k := range problem.Kinds() {
		c, ok := causes[k.Code]
		if !ok {
			t.Fatalf("causes has no row for %s", k.Code)
		}
		at := len(scenes[c.in])
		if c.first {
			at = 0
		}
		scenes[c.in] = slices.Insert(scenes[c.in], at, &trial{Kind: k, cause: c})
	}
	for name, trials := range scenes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, name, trials)
			for _, step := range []stage{
				{"make", s.make}, {"restart", s.restart}, {"failover", s.failover}, {"fix", s.fix},
			} {
				began := time.Now()
				step.run(t) // no subtest, with which machines and servers would end
				t.Logf("%s: %s", step.name, time.Since(began).Round(100*time.Millisecond))
			}
		})
	}
}

// A cause is how one kind of problem is made and ended.
type cause struct {
	in            string // the name of its scene
	subject, node string // of the problem; "" is any
	own           bool   // only the controller that has it finds it, which is the fourth
	silenced      bool   // the fix is a silence, so no event ends it
	first         bool   // it is made before the others, whose nodes it would affect

	make, fix func(*testing.T, *trial) // make is nil if the scene has the problem from its start
}

// A trial is one kind of problem in its scene.
type trial struct {
	problem.Kind
	cause
	*scene

	since   time.Time
	earlier int    // events of such problems that came and went while it was made
	said    result // the problem and its fix, as the status has them
	undo    func() // for fix, if make leaves it

	print func(text string) // on the console of the node, if it has a BMC
}

// A scene is a cluster in which some problems exist at once.
type scene struct {
	*site
	trials   []*trial
	voters   []*head   // the sound ones
	fourth   *head     // the sick one; it also gets a vote, but must not lead: see replacesFourth
	disk     *lab.Disk // of the fourth
	rack     *lab.Rack
	machines map[string]*machine // by the name of their node
	images   map[string]string   // their sources, by name
}

func newScene(t *testing.T, name string, trials []*trial) *scene {
	s := &scene{site: newSite(t, "samara-ha-"+name), trials: trials}
	s.machines, s.images = map[string]*machine{}, map[string]string{}
	s.voters, s.fourth = []*head{s.head(t, 1), s.head(t, 2), s.head(t, 3)}, s.head(t, 4)
	first := s.voters[0]
	first.init(t, "hall")
	first.serve(t)
	if name == oldScene {
		first.backdateKeys(t, time.Now().AddDate(-6, 0, 0))
	}
	s.voters[1].join(t, first)
	s.voters[2].join(t, first)
	whole(t, s.voters...)
	s.disk = s.fourth.onDisk(t, roomyDisk)
	s.fourth.join(t, first)
	eventually(t, "the fourth to be a learner or a voter", func() (bool, string) {
		votes := first.status(t).Votes
		return votes.Voters+votes.Learners == len(s.voters)+1, fmt.Sprint(votes)
	})
	s.samara(t, "node", "add", "n1") // only a later entry shows on its disk that its join is committed
	s.fourth.nodes(t, "--consistency", "linearizable")
	var err error
	s.rack, err = s.network.AddRack(1)
	must(t, err)
	for _, x := range trials {
		x.scene = s
	}
	return s
}

// running returns the controllers that run.
func (s *scene) running() []*head {
	ended := func(h *head) bool { return h.Process().Ended() != nil }
	return slices.DeleteFunc(append(slices.Clone(s.voters), s.fourth), ended)
}

func (s *scene) make(t *testing.T) {
	for _, x := range s.trials {
		if x.cause.make != nil {
			x.cause.make(t, x)
		}
	}
	s.await(t, s.trials, true)
	for _, x := range s.trials {
		eventually(t, "the event of "+string(x.Code), func() (bool, string) {
			outcomes := x.outcomes(x.finders()[0].events(t))
			x.earlier = len(outcomes) - 1
			return len(outcomes)%2 == 1, fmt.Sprint(outcomes)
		})
		p, _ := x.among(x.finders()[0].problems(t))
		x.since = p.Since
	}
	s.find(t)
}

// restart stops all controllers before it starts any, so that they have only their disks to remember by.
func (s *scene) restart(t *testing.T) {
	for _, x := range s.trials { // a problem that begins anew must be later than begins allows
		must(t, retry.Sleep(t.Context(), time.Until(x.since.Add(fleet.MaxClockSkew))))
	}
	all := s.running()
	for _, h := range slices.Backward(all) {
		must(t, h.Process().Terminate(lab.StallTimeout))
	}
	for _, h := range all {
		h.start(t)
	}
	s.find(t)
}

// failover kills the controller that records the events of the cluster: the leader, or without one the first that runs.
func (s *scene) failover(t *testing.T) {
	lost, hasQuorum := s.running()[0], len(s.running()) >= len(s.voters)
	if hasQuorum {
		eventually(t, "another than the fourth to lead", func() (bool, string) {
			lost, _ = leaderOf(t, s.running()...)
			said, replaces := s.replacesFourth(t, lost.Host.ID)
			return !replaces, said
		})
	}
	lost.Kill()
	if hasQuorum {
		s.running()[0].awaitDown(t, lost)
	} else {
		s.running()[0].awaitCutOff(t, lost)
	}
	s.find(t)
	lost.start(t)
}

// replacesFourth asks the fourth controller to hand over if it is the leader, as it may be after any election. The
// faults of a leader are other problems: one that Slurm refuses has slurm-failing, and not slurm-access.
func (s *scene) replacesFourth(t *testing.T, leader string) (said string, replaces bool) {
	t.Helper()
	if leader != s.fourth.Host.ID || !slices.Contains(s.running(), s.fourth) {
		return "", false
	}
	return s.fourth.run(t, "controller", "transfer").String(), true
}

// awaitDown waits until h has the event that another controller is down.
func (h *head) awaitDown(t *testing.T, lost *head) {
	t.Helper()
	down := trial{Kind: problem.Kind{Code: "controller-down"}, cause: cause{subject: lost.Host.ID}}
	eventually(t, "another controller to record the loss", func() (bool, string) {
		outcomes := down.outcomes(h.events(t))
		return len(outcomes)%2 == 1, fmt.Sprint(outcomes)
	})
}

// awaitCutOff waits until the only problem of h is that it cannot see some other controllers.
func (h *head) awaitCutOff(t *testing.T, unseen ...*head) {
	t.Helper()
	eventually(t, h.Host.ID+" to say that it cannot see", func() (bool, string) {
		all := h.problems(t)
		isLeftOut := func(other *head) bool { return !strings.Contains(all[0].What, other.Host.ID) }
		return codesOf(all) == "no-leader/critical" && strings.HasPrefix(all[0].What, h.Host.ID+" cannot see ") &&
			!slices.ContainsFunc(unseen, isLeftOut), fmt.Sprint(all)
	})
}

func (s *scene) fix(t *testing.T) {
	for _, x := range s.trials {
		s.await(t, []*trial{x}, true) // no other fix has ended it
		h := x.finders()[0]
		p, _ := x.among(h.problems(t))
		x.said = result{out: p.What + "\n" + p.Fix}
		if text := h.samara(t, "status"); !strings.Contains(text, "fix: "+p.Fix+"\n") {
			t.Errorf("the status lacks the fix %q:\n%s", p.Fix, text)
		}
		began := time.Now()
		x.cause.fix(t, x)
		s.await(t, []*trial{x}, false)
		t.Logf("%s ends after %s", x.Code, time.Since(began).Round(100*time.Millisecond))
	}
	s.agree(t)
	for _, x := range s.trials {
		if _, has := x.explained(t); has && !x.silenced {
			t.Errorf("samara explain %s still has %s", x.node, x.Code)
		}
		if x.silenced {
			x.awaitEvents(t, events.Began)
		} else {
			x.awaitEvents(t, events.Began, events.Ended)
		}
	}
}

// find looks for all problems of the scene in every way.
func (s *scene) find(t *testing.T) {
	t.Helper()
	s.await(t, s.trials, true)
	s.agree(t)
	for _, x := range s.trials {
		if p, has := x.explained(t); x.node != "" && (!has || !x.begins(p)) {
			t.Errorf("samara explain %s has %+v, want %s since %s", x.node, p, x.Code, x.since)
		}
	}
}

// await waits until every controller that can find them has some problems, or has none of them.
func (s *scene) await(t *testing.T, trials []*trial, want bool) {
	t.Helper()
	for _, h := range s.running() {
		eventually(t, fmt.Sprintf("problems at %s to be there: %v", h.Host.ID, want), func() (bool, string) {
			status, err := h.ask(t)
			if said, replaces := s.replacesFourth(t, status.Leader); replaces {
				return false, said
			}
			for _, x := range trials {
				p, has := x.among(status.Problems)
				if slices.Contains(x.finders(), h) && (has != want || has && !x.begins(p) || status.CheckingFiles) {
					return false, fmt.Sprintf("%s since %s, in %+v (%v)", x.Code, x.since, status.Problems, err)
				}
			}
			return err == nil, fmt.Sprint(err)
		})
	}
}

// agree waits until all ways of asking a controller show the same codes with the same severities.
func (s *scene) agree(t *testing.T) {
	t.Helper()
	for _, h := range s.running() {
		eventually(t, "all answers of "+h.Host.ID+" to agree", func() (bool, string) {
			want := codesOf(h.problems(t))
			for way, got := range h.codes(t) {
				if got != want {
					return false, fmt.Sprintf("%s has %q, want %q", way, got, want)
				}
			}
			exit := min(len(want), 1)
			if strings.Contains(want, string(problem.Critical)) {
				exit = 2
			}
			check := h.run(t, "status", "--check")
			return check.status == exit, fmt.Sprintf("status --check with %q: %v", want, check)
		})
	}
}

// The code and the severity of a problem, in the text of the status and in the metrics.
var (
	codeInText    = regexp.MustCompile(`(?m)^   code: (\S+), (\w+),`)
	codeInMetrics = regexp.MustCompile(`(?m)^samara_problem\{code="(\S+)",severity="(\w+)"\} [1-9]`)
)

// codes returns the result of codesOf for each way of asking a controller.
func (h *head) codes(t *testing.T) map[string]string {
	t.Helper()
	c := h.Client()
	defer c.Close()
	listed, err := c.Problems(t.Context(), "", false)
	must(t, err)
	resp, err := c.Do(t.Context(), client.Request{Path: api.MetricsPath})
	must(t, err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	must(t, err)
	var status api.Status
	must(t, h.Ask(t.Context(), &status, "status"))
	in := func(text string, code *regexp.Regexp) string {
		var all []api.Problem
		for _, m := range code.FindAllStringSubmatch(text, -1) {
			all = append(all, api.Problem{Code: problem.Code(m[1]), Severity: problem.Severity(m[2])})
		}
		return codesOf(all)
	}
	return map[string]string{
		"samara status":         in(h.samara(t, "status"), codeInText),
		"samara status -o json": codesOf(status.Problems),
		"GET /v1/problems":      codesOf(listed),
		"GET /metrics":          in(string(metrics), codeInMetrics),
	}
}

// codesOf returns the codes of problems with their severities, each once and in order.
func codesOf(problems []api.Problem) string {
	set := map[string]bool{}
	for _, p := range problems {
		set[fmt.Sprintf("%s/%s", p.Code, p.Severity)] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(set)), " ")
}

// events returns the events of problems that a controller has.
func (h *head) events(t *testing.T) (all []events.Event) {
	t.Helper()
	c := h.Client()
	defer c.Close()
	for q := (api.EventQuery{Kinds: []string{"problem"}, Limit: events.MaxPage}); ; {
		page, err := c.Events(t.Context(), q)
		must(t, err)
		all, q.Page = append(all, page.Events...), page.NextPage
		if q.Page == "" {
			slices.Reverse(all) // the API has the latest first
			return all
		}
	}
}

// finders returns the controllers that must show the problem. The fourth may be too sick to know of it.
func (x *trial) finders() []*head {
	others := slices.DeleteFunc(x.running(), func(h *head) bool { return h == x.fourth })
	if x.own || len(others) == 0 {
		return []*head{x.fourth}
	}
	return others
}

// is reports whether a problem or an event is that of x.
func (x *trial) is(code, subject string, nodes []string) bool {
	return code == string(x.Code) && subject == cmp.Or(x.subject, subject) &&
		(x.node == "" || slices.Contains(nodes, x.node))
}

func (x *trial) among(problems []api.Problem) (api.Problem, bool) {
	for _, p := range problems {
		if x.is(string(p.Code), p.Subject, p.Nodes) && p.Severity == x.Severity {
			return p, true
		}
	}
	return api.Problem{}, false
}

// begins reports whether p began when the problem did, once that is known. A controller takes the delay of a slow
// message for a difference between the clocks, and corrects the times in it by that much.
func (x *trial) begins(p api.Problem) bool {
	return x.since.IsZero() || p.Since.Sub(x.since).Abs() < fleet.MaxClockSkew
}

// explained returns the problem as samara explain has it for its node.
func (x *trial) explained(t *testing.T) (api.Problem, bool) {
	t.Helper()
	var e explain.Explanation
	if x.node != "" {
		said := x.finders()[0].run(t, "explain", x.node, "-o", "json") // which fails if the node cannot boot
		if err := json.Unmarshal([]byte(said.out), &e); err != nil {
			t.Fatalf("samara explain %s: %v: %v", x.node, said, err)
		}
	}
	return x.among(e.Problems)
}

// outcomes returns those of the events that are about the problem.
func (x *trial) outcomes(all []events.Event) (outcomes []events.Outcome) {
	for _, e := range all {
		if x.is(e.Code, e.Subject, e.Nodes.Names()) && (!x.own || e.Controller == x.fourth.Host.ID) {
			outcomes = append(outcomes, e.Outcome)
		}
	}
	return outcomes
}

// awaitEvents waits for the events of the problem. There must be no others.
func (x *trial) awaitEvents(t *testing.T, want ...events.Outcome) {
	t.Helper()
	var got []events.Outcome
	eventually(t, fmt.Sprintf("the events %v of %s", want, x.Code), func() (bool, string) {
		got = x.outcomes(x.finders()[0].events(t))
		got = got[min(x.earlier, len(got)):]
		return len(got) >= len(want), fmt.Sprint(got)
	})
	if !slices.Equal(got, want) {
		t.Errorf("the events of %s are %v, want %v", x.Code, got, want)
	}
}

// problems returns those of the controller's status, however long a busy host takes.
func (h *head) problems(t *testing.T) (all []api.Problem) {
	t.Helper()
	eventually(t, "the status of "+h.Host.ID, func() (bool, string) {
		status, err := h.ask(t)
		all = status.Problems
		return err == nil, fmt.Sprint(err)
	})
	return all
}
