package rollout

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// A RolloutRequest describes a rollout. Without an image and a revision, the nodes only reboot.
type RolloutRequest struct {
	Name        string         `json:"name,omitempty"` // default: that of the target, such as debian-5
	Image       fleet.ImageRef `json:"image,omitzero"`
	Revision    string         `json:"revision,omitempty"`     // of the configuration: a number, or "latest"
	Method      fleet.Method   `json:"method,omitempty"`       // default: the fastest one that applies what changes
	Select      string         `json:"select"`                 // nodes, as in package selection
	Canaries    string         `json:"canaries,omitempty"`     // the first wave; default: one node of each kind
	GroupBy     string         `json:"group_by,omitempty"`     // "rack" or a tag: nodes with the same value are in one wave, but for canaries
	WaveSize    int            `json:"wave_size,omitempty"`    // the most nodes of any other wave, unless a group has more; default: a quarter of all
	MaxFailures string         `json:"max_failures,omitempty"` // how many nodes may fail before it pauses: a number or a percentage; default: 1%
	Rollback    bool           `json:"rollback,omitempty"`     // if more fail, return all nodes to what they have now
	Timeout     time.Duration  `json:"timeout_ns,omitempty"`   // that the nodes of a wave have to be ready; default: 30 min

	NoPrefetch bool `json:"no_prefetch,omitempty"` // nodes download the image only when they boot it
	Promote    bool `json:"promote,omitempty"`     // once it is done, make the image current and unpin its nodes

	// In place of an image or a revision, nodes get the BIOS settings of their baselines, or run a command that gives
	// them the firmware of those. By default, no node may fail then.
	BIOS     bool     `json:"bios,omitempty"`
	Firmware string   `json:"firmware,omitempty"`
	Only     []string `json:"only,omitempty"`  // the entries of the baselines to look at; default: all
	Shown    string   `json:"shown,omitempty"` // needed for such a rollout; its dry run has it in description.request

	// SuccessStatuses are the exit statuses beside 0 with which the command in Firmware has succeeded.
	SuccessStatuses []int `json:"success_statuses,omitempty"`
}

// The defaults of a RolloutRequest.
const (
	DefaultTimeout     = 30 * time.Minute
	DefaultMaxFailures = "1%"
)

// Confirmed returns q with the nodes, the target and the method of its plan, which has waves. While a person reads the
// plan, a selection may come to stand for other nodes, and an image or "latest" for another version.
func (q RolloutRequest) Confirmed(plan fleet.Rollout) RolloutRequest {
	q.Select, q.Image, q.Method = hostlist.Fold(slices.Concat(plan.Waves...)), plan.Image, plan.Method
	if plan.Config != 0 {
		q.Revision = strconv.FormatUint(uint64(plan.Config), 10)
	}
	if q.Canaries != "" {
		q.Canaries = hostlist.Fold(plan.Waves[0])
	}
	if plan.Update != nil {
		q.Shown = digestOf(plan.Update)
	}
	return q
}

// A Cluster is a state, and what was observed of its nodes.
type Cluster struct {
	State  fleet.State
	Latest map[string]fleet.Boot // the present boot of each node
	Ran    fleet.LastImages
	Now    time.Time

	// SoftRebootObstacle returns why a soft reboot cannot start an image, or "". It may be nil.
	SoftRebootObstacle func(root fleet.Digest, legacy bool) string
	// Difference returns how many bytes of the root next a node fetches that has the root old. It may be nil.
	Difference func(old, next fleet.Blob) int64

	// Machines has the inventory. It may be nil.
	Machines inventory.Machines
	// BMCFault is inventory.Store.BMCFault. It may be nil.
	BMCFault func(fleet.Node) string

	// MayRun reports whether anything shows that a node without a known boot runs. It may be nil.
	MayRun func(node string) bool

	// Precedence is observe.Journal.PrecedenceOf. It may be nil.
	Precedence func(node string, logged time.Time) observe.Precedence

	// Visible has the nodes that frozen views and reports may name; nil for all.
	Visible map[string]bool

	// Epoch is the present one of the controllers: see fleet.Rollout.
	Epoch string
	// Assessment may be left out, unless NeedsAssessment.
	Assessment

	// SchedulerWaits is scheduler.View.Waits of the leader. Only views need it.
	SchedulerWaits []scheduler.Wait
	// Jobs has scheduler.View.Report of the leader. Only views need it.
	Jobs scheduler.NodeJobs
	// Schedulers is scheduler.View.Statuses of the leader. Only the warnings about a plan need it.
	Schedulers scheduler.Statuses

	// Only the leader has the remaining fields.
	Scheduled scheduler.View
	Clocks    func() Clocks
	// Settling means that an operation was interrupted lately, and that nodes may still obey what it has asked of them.
	Settling bool
}

// A planner makes a rollout of one request.
type planner struct {
	Cluster
	selectNodes func(string) ([]string, error)

	target fleet.Target
	config fleet.State // at target.Config
}

// Plan returns the rollout that a request asks for. It leaves out the nodes that have the target. If all have it, it is
// done and has no waves. selectNodes returns the names that a selection stands for.
func (c Cluster) Plan(q RolloutRequest, selectNodes func(string) ([]string, error)) (fleet.Rollout, error) {
	p := &planner{Cluster: c, selectNodes: selectNodes}
	name, err := p.setTarget(q)
	if err != nil {
		return fleet.Rollout{}, err
	}
	if err := q.checkStatuses(); err != nil {
		return fleet.Rollout{}, err
	}
	if len(q.Only) > 0 {
		return fleet.Rollout{}, fmt.Errorf("%w rollout: --only needs --bios or --firmware", fleet.ErrInvalid)
	}
	plan := fleet.Rollout{Name: cmp.Or(q.Name, name), Target: p.target, Timeout: cmp.Or(q.Timeout, DefaultTimeout)}
	nodes, err := p.choose(q.Select)
	if err != nil {
		return plan, err
	}
	if rest := slices.DeleteFunc(slices.Clone(nodes), p.State.InMaintenance); len(rest) > 0 {
		nodes = rest
	} else if len(nodes) > 0 {
		return plan, errAllInMaintenance(nodes)
	}
	if len(nodes) == 0 {
		plan.State = fleet.RolloutDone
		return plan, p.checkPromoted(q)
	}
	plan.Promote = q.Promote
	if _, v, err := p.State.ImageVersion(p.target.Image); err == nil {
		if err := p.checkArch(nodes, v.Arch, q.Select); err != nil {
			return plan, err
		}
		var inRAM []string
		for n := range nodestate.Resolve(p.State, nodes) {
			if p.State.DiskLayoutOf(n).Root != fleet.RootDisk {
				inRAM = append(inRAM, n.Name)
			}
		}
		if err := CheckMemory(inRAM, p.Latest, p.target.Image, v.Size()); err != nil {
			return plan, err
		}
	}
	plan.Prefetch = !p.target.Image.IsZero() && !q.NoPrefetch && p.State.CanPrefetch()
	plan.Method = q.Method
	if plan.Method == "" {
		plan.Method = p.method(nodes)
	}
	if err := p.checkMoves(nodes, plan.Method); err != nil {
		return plan, err
	}
	if plan.MaxFailures, err = failureBudget(cmp.Or(q.MaxFailures, DefaultMaxFailures), len(nodes)); err != nil {
		return plan, err
	}
	if q.Rollback {
		if plan.Rollback, err = Before(nodes, p.has, p.target); err != nil {
			return plan, err
		}
	}
	if plan.Waves, err = p.waves(q, nodes); err != nil {
		return plan, err
	}
	return plan, p.checkName(plan)
}

// LeftOut returns warnings about the selected nodes that a rollout leaves out whatever its target is.
func (c Cluster) LeftOut(selected []string) []string {
	return append(warnOf(selected, c.State.InMaintenance, "left out; in maintenance"),
		warnOf(selected, localBootTest(c.State), "left out; "+bootsOwnDisk)...)
}

// checkName refuses to replace the ended rollout that broke a canary, since stillBroken needs it.
func (p *planner) checkName(plan fleet.Rollout) error {
	earlier, _ := p.State.Rollout(plan.Name)
	for _, node := range plan.Waves[0] {
		if brokenBy(earlier, p.Latest[node]) {
			return fmt.Errorf("%w rollout: the canary %s is degraded since the last rollout named %s; repair it, "+
				"or choose other --canaries or another --name", fleet.ErrInvalid, node, plan.Name)
		}
	}
	return nil
}

// checkArch returns an error that names the nodes which are no machines of the target's architecture. A node that was
// never seen passes, unless it has the setting arch or an image for both.
func (p *planner) checkArch(nodes []string, arch, selection string) error {
	var others []string
	for n := range nodestate.Resolve(p.State, nodes) {
		img, _ := p.State.Image(n.Image.Name)
		known := img.OtherCurrent != 0 || p.State.WithArchOf(n, p.Ran.Of(n.Name)).Arch != ""
		if known && nodestate.ArchOf(p.State, n, p.Ran) != arch {
			others = append(others, n.Name)
		}
	}
	fix := fmt.Sprintf("select '%s,&arch=%s', and give the others a rollout of their own", selection, arch)
	switch len(others) {
	case 0:
		return nil
	case len(nodes):
		fix = "name a version for their architecture, which samara image list shows"
	}
	return fmt.Errorf("%w rollout: %s is for %s, unlike %s; %s",
		fleet.ErrInvalid, p.target.Image, arch, fleet.NodeRange(others), fix)
}

// setTarget resolves the image or the revision of a request, and returns a name for its rollout.
func (p *planner) setTarget(q RolloutRequest) (name string, err error) {
	switch {
	case !q.Image.IsZero() && q.Revision != "":
		return "", fmt.Errorf("%w rollout: want an image or a revision, not both", fleet.ErrInvalid)
	case !q.Image.IsZero():
		img, v, err := p.State.ImageVersion(q.Image)
		p.target.Image = fleet.ImageRef{Name: img.Name, Version: v.Number}
		return fmt.Sprintf("%s-%d", img.Name, v.Number), err
	case q.Revision == "":
		revision := p.State.Revision()
		if _, taken := p.State.Rollout(fleet.PurposeReboot.NameAt(revision)); taken { // by reboot --drain, just now
			revision++
		}
		return fleet.PurposeReboot.NameAt(revision), nil
	}
	p.config = p.State
	if q.Revision != "latest" {
		number, notNumber := strconv.ParseUint(q.Revision, 10, 64)
		if notNumber != nil {
			return "", fmt.Errorf("%w revision %.40q: want latest, or a number that samara history shows", fleet.ErrInvalid, q.Revision)
		}
		p.config, err = p.State.At(fleet.Revision(number))
	}
	p.target.Config = p.config.LastEdit()
	return fmt.Sprintf("revision-%d", p.target.Config), err
}

// choose returns the nodes of a selection that lack the target, by name.
func (p *planner) choose(text string) ([]string, error) {
	names, err := p.existing(p.selectNodes(text))
	if err == nil {
		names, err = WithoutLocalBoot(p.State, names)
	}
	if err != nil {
		return nil, err
	}
	next, _ := nodestate.NextImages(p.State, nodestate.Resolve(p.State, names), p.Ran)
	return slices.DeleteFunc(names, func(name string) bool {
		if p.target.Config != 0 {
			return p.has(name) == p.target && !p.needsReboot(name)
		}
		return !p.target.Image.IsZero() && p.has(name) == p.target && next[name] == p.target.Image
	}), nil
}

// existing returns the result of a selection sorted by name, or an error if one of its names is no node.
func (c Cluster) existing(names []string, err error) ([]string, error) {
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if _, ok := c.State.Node(name); !ok {
			return nil, fmt.Errorf("node %s: %w", name, fleet.ErrNotFound)
		}
	}
	slices.SortFunc(names, hostlist.Compare)
	return names, nil
}

func errAllInMaintenance(nodes []string) error {
	return fmt.Errorf("%w selection: all its nodes are in maintenance (%s); samara maintenance list shows why",
		fleet.ErrInvalid, fleet.FoldNames(nodes))
}

// has returns what a node has in place of the target: the image version that it runs, or the revision that it gets.
func (p *planner) has(node string) (t fleet.Target) {
	if p.target.Config != 0 {
		t.Config = cmp.Or(p.State.HeldAt(node), p.State.LastEdit())
	} else if !p.target.Image.IsZero() {
		t.Image = nodestate.Running(p.Latest[node], p.Now)
	}
	return t
}

func (c Cluster) runs(node string) bool {
	return !nodestate.Running(c.Latest[node], c.Now).IsZero()
}

// method returns the fastest method that gives all nodes the target.
func (p *planner) method(nodes []string) fleet.Method {
	if p.target.Config != 0 && !slices.ContainsFunc(nodes, p.needsReboot) && p.moving(nodes, p.config) == nil {
		return fleet.MethodRefresh
	}
	if !p.target.Image.IsZero() && slices.ContainsFunc(nodes, p.runs) && len(p.Obstacles(p.target.Image, nodes)) == 0 {
		return fleet.MethodSoftReboot
	}
	kexec := 0
	for n := range nodestate.Resolve(p.State, nodes) {
		if n.Kexec != nil && *n.Kexec {
			kexec++
		}
	}
	switch kexec {
	case len(nodes):
		return fleet.MethodKexec
	case 0:
		return fleet.MethodReboot
	}
	return ""
}

func (p *planner) waves(q RolloutRequest, nodes []string) ([][]string, error) {
	groups, err := Groups(nodestate.Resolve(p.State, nodes), q.GroupBy)
	if err != nil {
		return nil, err
	}
	var canaries []string
	if q.Canaries != "" {
		if canaries, err = p.choose(q.Canaries); err != nil {
			return nil, err
		}
	}
	included := setOf(nodes)
	if slices.ContainsFunc(canaries, func(name string) bool { return !included[name] }) {
		return nil, fmt.Errorf("%w canaries %s: they must be among the nodes of the rollout", fleet.ErrInvalid, fleet.FoldNames(canaries))
	}
	if q.IsUpdate() {
		canaries = p.withEachModel(canaries, nodes)
	} else if len(canaries) == 0 {
		canaries = p.chooseCanaries(nodes)
	}
	// Nodes that are off come last: they neither prove nor seed the image, so waves must not grow by them.
	var on, off [][]string
	for _, group := range groups {
		if slices.ContainsFunc(group, p.runs) {
			on = append(on, group)
		} else {
			off = append(off, group)
		}
	}
	return Waves(slices.Concat(on, off), canaries, q.WaveSize), nil
}

// isHealthy reports whether a node is ready, and neither quarantined nor degraded.
func (c Cluster) isHealthy(node string) bool {
	return c.runs(node) && nodestate.IsHealthy(c.Latest[node], c.Now)
}

// failureBudget returns how many of some nodes "3" or "2.5%" are, rounded down.
func failureBudget(text string, nodes int) (int, error) {
	if number, ok := strings.CutSuffix(text, "%"); ok {
		if rate, err := strconv.ParseFloat(number, 64); err == nil && rate >= 0 && rate <= 100 {
			return int(rate * float64(nodes) / 100), nil
		}
	} else if count, err := strconv.Atoi(text); err == nil && count >= 0 {
		return count, nil
	}
	return 0, fmt.Errorf("%w max_failures %.20q: want a number of nodes, or a percentage such as 2%%", fleet.ErrInvalid, text)
}

// needsReboot reports whether a node runs, and the target revision has something for it that only a boot applies. An
// image version is no part of a revision.
func (p *planner) needsReboot(node string) bool {
	n, err := p.State.Resolve(node)
	if err != nil || !p.runs(node) {
		return false
	}
	b := p.Latest[node]
	if p.has(node) != p.target {
		b.Files.Needs = fleet.NeedsNothing // it is about another revision
	}
	next, _ := nodestate.NextImages(p.State, slices.Values([]fleet.Node{n}), p.Ran)
	reasons := pending.Target{State: p.State, Config: p.config, Image: cmp.Or(next[node], b.Image)}.Reasons(n, b)
	isSetting := func(reason string) bool { return reason != pending.Image }
	return slices.ContainsFunc(reasons, isSetting) || p.changesSystemOverlays(node, b)
}

// changesSystemOverlays reports whether one of a node's system overlays is another one at the target revision than at
// its boot. Reports show the effect only for the revision that the node gets, and only after a delay.
func (p *planner) changesSystemOverlays(node string, b fleet.Boot) bool {
	then := p.State.NodeAt(pending.Revision(p.State, node, b), node)
	n, _ := p.config.Resolve(node)
	return slices.ContainsFunc(slices.Concat(fleet.DefaultSystemOverlays[:], n.SystemOverlays), func(name string) bool {
		was, _ := then.Overlay(name)
		is, _ := p.config.Overlay(name)
		return was.Revision != is.Revision && (was.Warewulf != is.Warewulf || !reflect.DeepEqual(was.Files, is.Files))
	})
}
