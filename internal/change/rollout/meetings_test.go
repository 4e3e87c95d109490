package rollout

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/change/revert"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// meetings has what becomes of the node c1 in an operation, if a person does something about c1 while it is in a stage.
// The letters of the columns are those of deeds. A cell is
//
//	.  the operation finishes the node
//	x  it leaves the node out, and goes on with the others
//	R  the command is refused, and the operation finishes the node
//	P  the operation is paused
//	A  it is aborted
const meetings = `
kind              stage     Aabcdef ghijklmno pqrstuvwxyz BC DEF
rollout           implicit  .xxx... xxR.x.RPP RRR..xxRPR. .R .xP
rollout           waiting   .xxx... xxR.xRRPP RRR..xxRPR. .R .xP
rollout           drain     .xxx... xxR.xRRPP RRR..xxRPR. .R .xP
rollout           reboot    .xxx... xxR.xRRPP RRR..xxRPR. .R .xP
rollout           return    ....... xxR..RRPP RRR....RPR. .R ..P
bios              waiting   .xxx... xxR..R..P RRR..xxRPR. .. .xP
bios              drain     .xxx... xxR..R..P RRR..xxRPR. .. .xP
bios              bios      .xxx... xxR..R..P RRR..xxRPR. .. .xP
bios              reboot    .xxx... xxR..R..P RRR..xxRPR. .. .xP
bios              verify    .xxx... xxR..R..P RRR..xxRPR. .. .xP
bios              return    ....... xxR..R..P RRR....RPR. .. ..P
firmware          waiting   .xxx... xxR..R..P RRR..xxRPR. .. .xP
firmware          drain     .xxx... xxR..R..P RRR..xxRPR. .. .xP
firmware          flash     RRRRRRR RRR..R..P RRR..xxRRR. .. .xP
firmware          verify    .xxx... xxR..R..P RRR..xxRPR. .. .xP
firmware          return    ....... xxR..R..P RRR....RPR. .. ..P
reboot            waiting   .xxx... xxx..R..P .....xxRPR. .. .xP
reboot            drain     .xxx... xxx..R..P .....xxRPR. .. .xP
reboot            reboot    .xxx... xxx..R..P .....xxRPR. .. .xP
reboot            reset     .xxx... xxx..R..P .....xxRPR. .. .xP
reboot            cycle     .xxx... xxx..R..P .....xxRPR. .. .xP
reboot            return    ....... xxx..R..P .......RPR. .. ..P
power-on          waiting   .xxx... xxx.....P .....xxRAR. .. .xA
power-on          start     .xxx... xxx.....P .....xxRAR. .. .xA
power-on          return    ....... xxx..R..P .......RAR. .. ..A
power-off         waiting   ....... xxx..R..P .......RPR. .. ..P
power-off         drain     ....... xxx..R..P .......RPR. .. ..P
power-off         shutdown  ....... xxx..R..P .......RPR. .. ..P
power-off         off       ....... xxx..R..P .......RPR. .. ..P
maintenance-start scheduled ....... xxR..R..P .......R.R. .. ...
maintenance-start waiting   ....... xxx..R..P ......xxPRR .. ..P
maintenance-start drain     ....... xxx..R..P ......xxPRR .. ..P
maintenance-start shutdown  ....... xxx..R..P ........PRR .. ..P
maintenance-end   waiting   .xxx... xxx..R..P .....xxxPRR .. .xP
maintenance-end   drain     .xxx... xxx..R..P .....xxxPRR .. .xP
maintenance-end   reboot    .xxx... xxx..R..P .....xxxPRR .. .xP
maintenance-end   return    ....... xxx..R..P .......RPR. .. ..P
cluster-stop      scheduled ....... xxx..R..P .......R.R. .. ...
cluster-stop      waiting   ....... xRR..R..P .......RRR. .. ...
cluster-stop      drain     ....... xRR..R..P .......RRR. .. ...
cluster-stop      shutdown  ....... xRR..R..P .......RRR. .. ...
cluster-start     waiting   .xxx... xxx.....P .....xxRRR. .. .x.
cluster-start     start     .xxx... xxx.....P .....xxRRR. .. .x.
cluster-start     return    ....... xxx..R..P .......RRR. .. ...
repair            waiting   .xxx... xxx..R..P .....xxRAR. .. .xA
repair            drain     .xxx... xxx..R..P .....xxRAR. .. .xA
repair            reboot    .xxx... xxx..R..P .....xxRAR. .. .xA
repair            reset     .xxx... xxx..R..P .....xxRAR. .. .xA
repair            cycle     .xxx... xxx..R..P .....xxRAR. .. .xA
repair            return    ....... xxx..R..P .......RAR. .. ..A
burn-in           waiting   .xxx... xxx..R..P .....xxRPR. .. .xP
burn-in           drain     .xxx... xxx..R..P .....xxRPR. .. .xP
burn-in           reboot    .xxx... xxx..R..P .....xxRPR. .. .xP
burn-in           return    ....... xxx..R..P .......RPR. .. ..P
`

// stageScheduled stands for an outage that begins in ten minutes.
const stageScheduled fleet.Stage = "scheduled"

// A deed is something that a person can do. It returns the refusal of the command.
type deed struct {
	name string
	do   func(*site) error
}

// deeds returns the columns of meetings, by their letters.
func deeds() map[rune]deed {
	plain := func(a power.Action, quorum bool) func(*site) error {
		return func(s *site) error { return s.power(a, quorum) }
	}
	start := func(kind string) deed { return deed{kind, func(s *site) error { return s.begin("later", kind, "") }} }
	edit := func(change func(*fleet.Node)) func(*site) error {
		return func(s *site) error {
			n, _ := s.State.Node("c1")
			change(&n)
			return s.edit(fleet.Put(n), false)
		}
	}
	return map[rune]deed{
		'A': {"power reset", plain(power.Reset, true)},
		'a': {"power off", plain(power.Off, true)},
		'b': {"power off without a quorum", plain(power.Off, false)},
		'c': {"power soft", plain(power.Soft, true)},
		'd': {"power on", plain(power.On, true)},
		'e': {"power cycle", plain(power.Cycle, true)},
		'f': {"reboot", plain(powerplan.Reboot, true)},
		'g': {"operation skip", (*site).skip},
		'h': {"node delete", func(s *site) error { return s.remove(false) }},
		'i': {"node rename", func(s *site) error { return s.remove(true) }},
		'j': {"node hold", func(s *site) error { return s.try(fleet.HoldNodes{Names: []string{"c1"}, Hold: true}) }},
		'k': {"node set --image", edit(func(n *fleet.Node) { n.Image = fleet.ImageRef{Name: "debian", Version: 1} })},
		'l': {"node set --scheduler", edit(func(n *fleet.Node) { n.Scheduler = fleet.SchedulerKubernetes })},
		'm': {"apply", (*site).applyDocuments},
		'n': {"rollback", (*site).rollBack},
		'B': {"revert of a typo", (*site).revertTypo},
		'C': {"revert of the last change", (*site).revertLast},
		'D': {"maintenance next week", func(s *site) error { return s.schedule("maintenance-start", 7*24*time.Hour) }},
		'E': {"a maintenance comes due", func(s *site) error { return s.schedule("maintenance-start", time.Second) }},
		'F': {"a stop comes due", func(s *site) error { return s.schedule("cluster-stop", time.Second) }},
		'o': {"restore", (*site).restore},
		'p': start("rollout"),
		'q': start("bios"),
		'r': start("firmware"),
		's': start("reboot"),
		't': start("power-on"),
		'u': start("power-off"),
		'v': start("maintenance-start"),
		'w': start("maintenance-end"),
		'x': start("cluster-stop"),
		'y': start("cluster-start"),
		'z': start("burn-in"),
	}
}

// power is a plain command, as package machines carries it out.
func (s *site) power(a power.Action, quorum bool) error {
	if why := WhyProtected(s.State, "c1", s.Latest["c1"], s.Now); why != "" {
		return fmt.Errorf("%w: %s", fleet.ErrInUse, why)
	}
	if powerplan.SwitchesOff(a) {
		s.orderedOff = s.Now
		if nodes := s.Overruled([]string{"c1"}); quorum && len(nodes) > 0 {
			s.apply(fleet.SkipNodes{Nodes: nodes, Reason: "switched off by mia"})
		}
	}
	s.obey(a, "c1")
	return nil
}

func (s *site) skip() error {
	skip, err := s.PlanSkip([]string{"c1"}, "op", "mia")
	if err != nil {
		return err
	}
	if err := s.try(skip); err != nil {
		return err
	}
	one, _ := Find(s.State, "op")
	_, commands := s.AfterSkip(one, []string{"c1"})
	for _, c := range commands {
		s.apply(c)
	}
	return nil
}

func (s *site) remove(renames bool) error {
	var edit fleet.Edit
	if n, _ := s.State.Node("c1"); renames {
		n.Name = "c9"
		edit = fleet.Put(n)
		edit.Renames = []fleet.Rename{{From: "c1", To: "c9"}}
		s.boot("c9")
	}
	edit.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "c1"}}
	return s.edit(edit, renames)
}

// edit makes a change of the configuration, with those of its checks that are about operations and jobs.
func (s *site) edit(e fleet.Edit, renames bool) error {
	change, err := rules.NewChange(s.State, fleet.Entry{Command: e, At: s.Now})
	if err != nil {
		return err
	}
	renamed := func() map[string]bool { return map[string]bool{"c1": renames} }
	if err := cmp.Or(CheckNames(s.State, change.After, renamed), rules.CheckMoves(change, s.Cluster.runs)); err != nil {
		return err
	}
	return s.try(e)
}

// applyDocuments applies the document of c1 as it was exported before the operation.
func (s *site) applyDocuments() error {
	n, _ := s.before.Node("c1")
	merged, err := ownership.Merge(s.State, fleet.Put(n), nil)
	if err != nil {
		return err
	}
	return s.edit(merged.Edit, false)
}

// rollBack returns to the revision before the operation, as package api does.
func (s *site) rollBack() error {
	to := s.before.LastEdit()
	edit, err := s.State.Rollback(to)
	if err != nil || len(edit.Puts) == 0 {
		return err
	}
	return s.undo(edit, to)
}

// undo pauses the rollouts since a revision that an edit undoes, and makes the edit.
func (s *site) undo(edit fleet.Edit, to fleet.Revision) error {
	change, _ := rules.NewChange(s.State, fleet.Entry{Command: edit})
	for _, undone := range ownership.UndoneBy(change, to) {
		s.apply(fleet.SetRollout{Name: undone.Name, State: fleet.RolloutPaused})
	}
	return s.edit(edit, false)
}

// revertTypo reverts the change that gave c1 its comment before the operation.
func (s *site) revertTypo() error {
	for r := range s.before.History() {
		if len(r.Changed) == 1 && r.Changed[0].Name == "c1" && r.Changed[0].Action() == "set" {
			return s.revert(r.Revision)
		}
	}
	s.t.Fatal("the history has no typo")
	return nil
}

// revertLast reverts the last change of the configuration, which may be a step of the operation.
func (s *site) revertLast() error { return s.revert(s.State.LastEdit()) }

func (s *site) revert(rev fleet.Revision) error {
	edit, _, err := revert.Plan(s.State, rev)
	if err != nil {
		return err
	}
	return s.undo(edit, rev-1)
}

// schedule plans an outage of c1.
func (s *site) schedule(kind string, ahead time.Duration) error {
	plan, err := s.plan(kind, "", "c1")
	plan.Name, plan.At = "later", s.Now.Add(ahead)
	return cmp.Or(err, s.try(fleet.StartRollout{Rollout: plan}))
}

func (s *site) restore() (err error) {
	s.State, err = PauseForRestore(s.State, s.Now, "restore")
	clear(s.runs)
	return err
}

// A meeting is a cell of the table.
type meeting struct {
	kind  string
	stage fleet.Stage
	deed  rune
}

func readMeetings(t *testing.T) map[meeting]rune {
	lines := strings.Split(strings.TrimSpace(meetings), "\n")
	columns, cells := strings.Join(strings.Fields(lines[0])[2:], ""), map[meeting]rune{}
	for _, line := range lines[1:] {
		words := strings.Fields(line)
		stage, row := fleet.Stage(strings.TrimSuffix(words[1], "implicit")), strings.Join(words[2:], "")
		if len(row) != len(columns) {
			t.Fatalf("%q has %d cells, want %d", line, len(row), len(columns))
		}
		for i, cell := range row {
			cells[meeting{words[0], stage, rune(columns[i])}] = cell
		}
	}
	return cells
}

// meet lets a deed meet an operation, and returns the cell. It also checks what must hold in every cell.
func meet(t *testing.T, row *site, m meeting) rune {
	s, d := row.clone(t), deeds()[m.deed]
	s.Now = s.Now.Add(time.Second)
	refusal := d.do(s)
	s.settle()
	one, _ := Find(s.State, "op")
	stage, cell := one.Progress["c1"].Stage, '?'
	if m.stage == stageScheduled && !slices.Contains(one.Waves[0], "c1") && (refusal == nil || one.State.Ended()) {
		stage = fleet.StageSkipped
	}
	switch {
	case one.State == fleet.RolloutAborted:
		cell = 'A'
	case one.State == fleet.RolloutPaused:
		cell = 'P'
	case one.State != fleet.RolloutDone || len(one.Failed) > 0:
		t.Errorf("%+v, %s: the operation is %s, with %v and %v", m, d.name, one.State, one.Failed, s.View(one).Waits)
	case stage == fleet.StageSkipped:
		cell = 'x'
	case refusal != nil:
		cell = 'R'
	default:
		cell = '.'
	}
	asked := slices.DeleteFunc(s.requests["op c1"], func(a power.Action) bool { return a == power.Status })
	if mustRest := cell == 'x' || m.deed == 'o'; mustRest && slices.ContainsFunc(asked, powerplan.Switches) {
		t.Errorf("%+v, %s: the operation still asks for %s", m, d.name, asked)
	}
	if !s.orderedOff.IsZero() && s.Latest["c1"].PoweredOff.IsZero() {
		t.Errorf("%+v, %s: the machine does not stay off", m, d.name)
	}
	if other, has := one.Progress["c2"]; has && cell == 'x' && other.Stage != fleet.StageDone {
		t.Errorf("%+v, %s: the operation leaves c2 in the stage %s", m, d.name, other.Stage)
	}
	return cell
}

func TestEveryMeetingOfAnOperationAndAPerson(t *testing.T) {
	cells, rows := readMeetings(t), map[meeting]bool{}
	for m := range cells {
		rows[meeting{kind: m.kind, stage: m.stage}] = true
	}
	for m := range rows {
		t.Run(fmt.Sprint(m.kind, "/", m.stage), func(t *testing.T) {
			t.Parallel()
			row, got, want := siteIn(t, m.kind, m.stage), "", ""
			for _, m.deed = range slices.Sorted(maps.Keys(deeds())) {
				got, want = got+string(meet(t, row, m)), want+string(cells[m])
			}
			if got != want {
				t.Errorf("the cells of the columns, sorted by their letters:\ngot  %s\nwant %s", got, want)
			}
		})
	}
}

// wordsOfType returns the values of the constants of a type in fleet/operation.go.
func wordsOfType(t *testing.T, name string) (words []string) {
	file, err := parser.ParseFile(token.NewFileSet(), "../../../fleet/operation.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		if spec, ok := node.(*ast.ValueSpec); ok && fmt.Sprint(spec.Type) == name && len(spec.Values) == 1 {
			word, _ := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
			words = append(words, word)
		}
	}
	if len(words) == 0 {
		t.Fatalf("found no constant of the type %s", name)
	}
	return words
}

func TestEveryKindStageAndDeedHasItsCells(t *testing.T) {
	cells, used, started := readMeetings(t), map[fleet.Stage]bool{}, map[string]bool{"repair": true} // no person does
	for _, d := range deeds() {
		started[d.name] = true
	}
	for _, a := range power.Actions() {
		if powerplan.Switches(a) && !started["power "+string(a)] {
			t.Errorf("no column has power %s", a)
		}
	}
	for _, kind := range append(wordsOfType(t, "Purpose"), "rollout", "bios", "firmware") {
		if !started[kind] {
			t.Errorf("no column starts the kind %s", kind)
		}
		stages := []fleet.Stage{fleet.StageWaiting}
		if strings.Contains(KindOf(fleet.Rollout{Purpose: fleet.Purpose(kind)}).options, "schedule") {
			stages = append(stages, stageScheduled)
		}
		for _, wanted := range wordsOfType(t, "Stage") { // each has the variant of the kind that has it, if any
			if plan, err := siteFor(t, kind, "").plan(kind, fleet.Stage(wanted)); err == nil {
				stages = append(stages, plan.Program()...)
			}
		}
		for _, stage := range stages {
			used[stage] = true
			for letter, d := range deeds() {
				if cells[meeting{kind, stage, letter}] == 0 {
					t.Fatalf("no cell has %s in the stage %s of the kind %s", d.name, stage, kind)
				}
			}
		}
	}
	for _, word := range wordsOfType(t, "Stage") {
		if stage := fleet.Stage(word); !used[stage] && !stage.Ended() {
			t.Errorf("no row has the stage %s", stage)
		}
	}
}

func TestANodeInAnUnknownStageFails(t *testing.T) {
	if o := ruleOf("melt").follow(nil, subject{}); o.verdict != failed || !strings.Contains(o.failure, "melt") {
		t.Errorf("got %+v, want a failure that names the stage", o)
	}
}

func TestANodeMayBeRenamedOnceNoStopOrRolloutNeedsIt(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(CheckNames(s.State, s.State, func() map[string]bool { return map[string]bool{"c1": true} }))
	}, `
		rollout => node c1: in use by rollout *
		rollout, aborted => <nil>
		cluster-stop:
			=> node c1: in use by operation cluster-stop*
			in done => <nil>
			in failed, finish => <nil>
			deleted => <nil>
	`)
}
