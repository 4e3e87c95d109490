//go:build system

package coldstart_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
	"github.com/samara-hpc/samara/test/suites/coldstart"
)

func TestMachinesAreComparedAndUpdated(t *testing.T) { compareAndUpdate(t, 8, 4) }

// The machines that differ from the others of their model, by their index. The first is a gpu, and the others are cpus.
const lacksDIMM, hasOldBIOS, lacksSMT = 1, -2, -3 // a negative index counts from the end

// A drift is a site with two models, on which the steps of compareAndUpdate follow each other.
type drift struct {
	*coldstart.Site
	t          *testing.T
	cpus, gpus int
	byName     map[string]*coldstart.Machine

	foreign *coldstart.Machine // has a BIOS setting that somebody else has left pending
	dropper *coldstart.Machine // accepts a BIOS setting, and loses it
}

// compareAndUpdate finds three differences among some machines, and then changes their BIOS settings and firmware.
func compareAndUpdate(t *testing.T, cpus, gpus int) {
	const brief = time.Second / 4
	layout := coldstart.Layout{Boot: time.Second / 2, Kinds: []coldstart.Kind{
		{Profile: "gpu", Model: "Model G", Nodes: gpus, Racks: 1, Firmware: brief, Shutdown: brief},
		{Profile: "cpu", Model: "Model C", Nodes: cpus, FirstRack: 1, Racks: 2, Firmware: brief, Shutdown: brief},
	}}
	layout.Prepare = func(index int, m *coldstart.Machine) {
		switch index {
		case lacksDIMM:
			m.RemoveDIMM(3)
		case cpus + gpus + hasOldBIOS:
			m.SetBIOSVersion("2.1.7")
		case cpus + gpus + lacksSMT:
			m.BMC.SetBIOS(redfish.SMT, "Disabled")
		}
	}
	d := &drift{Site: newSite(t, layout), t: t, cpus: cpus, gpus: gpus, byName: map[string]*coldstart.Machine{}}
	for _, m := range d.Machines {
		d.byName[m.Name] = m
	}
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"outliers", d.findOutliers},
		{"baselines", d.saveBaselines},
		{"BIOS settings", d.writeSettings},
		{"rollback", d.rollBack},
		{"firmware", d.updateFirmware},
		{"forced reset", d.forceReset},
	} {
		began := time.Now()
		step.do()
		d.waitForSameInventory()
		d.expect("requests at a time", func(m *coldstart.Machine) (any, any) { return m.BMC.MostAtOnce(), 1 })
		t.Logf("%s: %.1f s", step.name, time.Since(began).Seconds())
	}
}

func (d *drift) machine(index int) *coldstart.Machine {
	return d.Machines[(index+len(d.Machines))%len(d.Machines)]
}

// follower returns a controller that does not lead.
func (d *drift) follower() *lab.Controller {
	d.t.Helper()
	_, follower, err := d.Roles(d.t.Context())
	check(d.t, err)
	return follower
}

func (d *drift) run(args ...string) string {
	d.t.Helper()
	out, err := d.follower().Run(d.t.Context(), args...)
	check(d.t, err)
	return out
}

// refusal returns all that a command has printed, which must fail and contain a text.
func (d *drift) refusal(c *lab.Controller, text string, args ...string) string {
	d.t.Helper()
	out, err := c.Run(d.t.Context(), args...)
	if out = fmt.Sprint(out, err); err == nil || !strings.Contains(out, text) {
		d.t.Fatalf("samara %s on %s: %s\nwant a failure with %q", strings.Join(args, " "), c.Host.ID, out, text)
	}
	return out
}

// expect ends the test unless something is as wanted on each machine.
func (d *drift) expect(what string, of func(*coldstart.Machine) (got, want any)) {
	d.t.Helper()
	var wrong []string
	for _, m := range d.Machines {
		if got, want := of(m); got != want {
			wrong = append(wrong, fmt.Sprintf("%s: %v, want %v", m.Name, got, want))
		}
	}
	if len(wrong) > 0 {
		d.t.Fatalf("%s, on %d machines:\n%s", what, len(wrong), strings.Join(wrong[:min(len(wrong), 12)], "\n"))
	}
}

// A tally is what has been done to a machine, and the BIOS setting that the rollouts change.
type tally struct {
	patches, reboots, flashes, resets int
	profile                           string
}

func (c tally) String() string {
	return fmt.Sprintf("%d writes, %d reboots, %d updates, %d resets, %s",
		c.patches, c.reboots, c.flashes, c.resets, c.profile)
}

func tallyOf(m *coldstart.Machine) tally {
	return tally{
		patches: m.BMC.BIOSPatches(),
		reboots: int(m.Reboots.Load()),
		flashes: int(m.Flashes.Load()),
		resets:  len(m.Log(time.Time{})),
		profile: m.BMC.BIOS(redfish.Profile),
	}
}

func (d *drift) tallies() map[string]tally {
	all := map[string]tally{}
	for _, m := range d.Machines {
		all[m.Name] = tallyOf(m)
	}
	return all
}

// expectSince ends the test unless change turns the earlier tallies of some nodes into their present ones, and nothing
// was done to the other nodes.
func (d *drift) expectSince(what string, earlier map[string]tally, nodes []string, change func(string, *tally)) {
	d.t.Helper()
	d.expect(what, func(m *coldstart.Machine) (any, any) {
		want := earlier[m.Name]
		if slices.Contains(nodes, m.Name) {
			change(m.Name, &want)
		}
		return tallyOf(m), want
	})
}

// waitFor waits until a command prints a text on each controller, and nothing else.
func (d *drift) waitFor(want string, args ...string) {
	d.t.Helper()
	for _, c := range d.Controllers {
		check(d.t, lab.PollLasting(d.t.Context(), func(ctx context.Context) (bool, string) {
			out, err := c.Run(ctx, args...)
			return err == nil && out == want, fmt.Sprintf("%s prints (%v)\n%s\nwant\n%s", c.Host.ID, err, out, want)
		}))
	}
}

// waitForSameInventory waits until the followers have what the leader has read from the BMCs. They fetch that once a
// second, and until then their plans leave out the nodes whose settings were pending.
func (d *drift) waitForSameInventory() {
	d.t.Helper()
	check(d.t, lab.PollLasting(d.t.Context(), func(ctx context.Context) (bool, string) {
		var inventories []string
		for _, c := range d.Controllers {
			var machines []struct{ Machine inventory.View }
			if err := c.Ask(ctx, &machines, "node", "hardware", "@all"); err != nil {
				return false, err.Error()
			}
			var text strings.Builder
			for _, m := range machines {
				fmt.Fprintln(&text, m.Machine.Node, m.Machine.BIOSVersion, m.Machine.Pending)
			}
			inventories = append(inventories, text.String())
		}
		different := slices.Compact(inventories)
		return len(different) == 1, strings.Join(different, "\n")
	}))
}

func (d *drift) findOutliers() {
	ctx := d.t.Context()
	want := fmt.Sprintf(`Model C: %d machines, 2 differences
  %s: BIOS setting LogicalProc is Disabled, the other %d have Enabled
  %s: BIOS 2.1.7, the other %[3]d have 2.3.5
Model G: %[5]d machines, 1 difference
  %s: DIMM A3 is missing, the other %d have 64 GiB
`, d.cpus, d.machine(lacksSMT).Name, d.cpus-1, d.machine(hasOldBIOS).Name, d.gpus, d.machine(lacksDIMM).Name, d.gpus-1)
	d.run("node", "hardware", "@all", "--refresh")
	d.waitFor(want, "node", "hardware", "--outliers")

	var machines []struct{ Machine inventory.View }
	check(d.t, d.follower().Ask(ctx, &machines, "node", "hardware", "@all"))
	serials := map[string]bool{}
	for _, m := range machines {
		serials[m.Machine.Serial] = true
	}
	if len(serials) != len(d.Machines) {
		d.t.Fatalf("%d machines have %d serial numbers", len(d.Machines), len(serials))
	}

	check(d.t, d.ConnectBMCs(ctx, false))
	for _, c := range d.Controllers {
		check(d.t, c.Process().Terminate(lab.StallTimeout))
	}
	for _, c := range d.Controllers {
		check(d.t, c.Start())
	}
	check(d.t, d.WaitWhole(ctx))
	unread := d.machine(lacksSMT).Name
	d.refusal(d.follower(), unread, "node", "hardware", unread, "--refresh")
	d.waitFor(want, "node", "hardware", "--outliers")
	check(d.t, d.ConnectBMCs(ctx, true))
	d.run("node", "hardware", unread, "--refresh")
	check(d.t, d.WaitReady(ctx))
}

func (d *drift) saveBaselines() {
	for _, profile := range []string{"cpu", "gpu"} {
		d.run("node", "hardware", first(d.Site, profile).Name, "--save-baseline", profile)
	}
	want := d.machine(lacksSMT).Name + "\n" + d.machine(hasOldBIOS).Name + "\n"
	d.waitFor(want, "node", "list", "&baseline=differs", "-o", "name")

	d.foreign = d.machine(-1)
	d.foreign.BMC.SetPending(redfish.Delay, 30)
	d.run("node", "hardware", d.foreign.Name, "--refresh")
	for _, c := range d.Controllers {
		check(d.t, lab.PollLasting(d.t.Context(), func(ctx context.Context) (bool, string) {
			var got []struct{ Machine inventory.View }
			err := c.Ask(ctx, &got, "node", "hardware", d.foreign.Name)
			return err == nil && got[0].Machine.Pending[redfish.Delay] == "30", fmt.Sprint(got, err)
		}))
	}
}

// setBaselines changes an entry in the baselines of both models.
func (d *drift) setBaselines(flag, entry string) {
	d.t.Helper()
	d.run("profile", "set", "cpu", flag, entry)
	d.run("profile", "set", "gpu", flag, entry)
}

// startCommand returns the command that starts a rollout. Its waves are large, since each takes several seconds.
func (d *drift) startCommand(name string, args ...string) []string {
	wave := fmt.Sprint(len(d.Machines) / 2)
	return append([]string{"rollout", "start", "--name", name, "--wave", wave, "--yes"}, args...)
}

// plan returns the waves of a dry run. The first must have one machine of each model.
func (d *drift) plan(start []string) [][]string {
	d.t.Helper()
	var v api.RolloutView
	check(d.t, d.follower().Ask(d.t.Context(), &v, append(slices.Clone(start), "--dry-run")...))
	if len(v.Waves) < 3 {
		d.t.Fatalf("the waves are %v, want at least three", v.Waves)
	}
	if c := v.Waves[0]; len(c) != 2 || d.byName[c[0]].Kind == d.byName[c[1]].Kind {
		d.t.Fatalf("the canaries are %v, want one of each model", c)
	}
	return v.Waves
}

// waitRollout waits until a rollout is as wanted, and fails if it stops running before that.
func (d *drift) waitRollout(name string, wanted func(fleet.Rollout) bool) (r fleet.Rollout) {
	d.t.Helper()
	client := d.follower().Client()
	defer client.Close()
	check(d.t, lab.PollProgress(d.t.Context(), time.Second/4, func(ctx context.Context) (bool, int, string) {
		all, err := api.ListRollouts.Get(ctx, client)
		at := slices.IndexFunc(all, func(v api.RolloutView) bool { return v.Name == name })
		if at < 0 {
			return false, 0, fmt.Sprint("no rollout ", name, ": ", err)
		}
		r = all[at].Rollout
		return r.State != fleet.RolloutRunning || wanted(r), int(r.Revision), fmt.Sprint(r.Wave(), all[at].Ready, r.Obstacle)
	}))
	if !wanted(r) {
		d.t.Fatalf("the rollout is not as wanted:\n%s", d.run("rollout", "status", name))
	}
	return r
}

func is(state fleet.RolloutState) func(fleet.Rollout) bool {
	return func(r fleet.Rollout) bool { return r.State == state }
}

// waitMachine waits until something has been done to a machine in a running rollout.
func (d *drift) waitMachine(rollout string, m *coldstart.Machine, wanted func(tally) bool) {
	d.t.Helper()
	d.waitRollout(rollout, func(fleet.Rollout) bool { return wanted(tallyOf(m)) })
}

func (d *drift) replaceLeader() {
	d.t.Helper()
	_, err := d.ReplaceLeader(d.t.Context())
	check(d.t, err)
}

func (d *drift) writeSettings() {
	d.setBaselines("--bios", redfish.Profile+"=Balanced")
	before, start := d.tallies(), d.startCommand("balanced", "--bios", "@all")
	const allow = "samara cluster set --bios-write on"
	args, err := suggested.Command(d.refusal(d.follower(), allow, start...), allow)
	check(d.t, err)
	d.run(args...)
	waves := d.plan(start)
	if all := slices.Concat(waves...); len(all) != len(d.Machines)-1 || slices.Contains(all, d.foreign.Name) {
		d.t.Fatalf("the waves are %v, want all nodes but %s", waves, d.foreign.Name)
	}
	d.expectSince("after a refusal and a dry run", before, nil, nil)

	// The leader dies while a machine of the second wave has the setting pending, and is in its firmware.
	d.dropper = d.byName[waves[1][0]]
	d.dropper.BMC.DropSetting(redfish.Profile)
	d.dropper.Held.Store(true)
	d.run(start...)
	d.waitMachine("balanced", d.dropper, func(c tally) bool { return c.reboots > 0 })
	d.replaceLeader()
	d.dropper.Held.Store(false)

	written := func(node string, c *tally) {
		c.patches++
		c.reboots++
		if node != d.dropper.Name {
			c.profile = "Balanced"
		}
	}
	r := d.waitRollout("balanced", is(fleet.RolloutPaused))
	const why = "BIOS setting SysProfile is Performance instead of Balanced"
	if len(r.Failed) != 1 || !strings.Contains(r.Failed[d.dropper.Name], why) {
		d.t.Fatalf("the failures are %v, want %q for %s", r.Failed, why, d.dropper.Name)
	}
	d.expectSince("in the pause", before, slices.Concat(waves[:2]...), written)
	d.run("rollout", "resume", "balanced")
	d.waitRollout("balanced", is(fleet.RolloutDone))
	d.expectSince("after the rollout", before, slices.Concat(waves...), written)
	d.expect("SMT", func(m *coldstart.Machine) (any, any) { return m.BMC.BIOS(redfish.SMT), "Enabled" })
	if got := d.foreign.BMC.Pending(); len(got) != 1 || got[redfish.Delay] != "30" {
		d.t.Fatalf("%s has %v pending, want only what somebody else has left", d.foreign.Name, got)
	}
}

// rollBack has a rollout fail in its second wave, at a setting that became pending after the BMC was last read.
func (d *drift) rollBack() {
	d.setBaselines("--bios", redfish.Profile+"=PowerSaving")
	before := d.tallies()
	start := d.startCommand("saving", "--bios", "@all", "!"+d.dropper.Name, "--rollback")
	waves := d.plan(start)
	canary, late := d.byName[waves[0][0]], d.byName[waves[1][0]]
	canary.Held.Store(true)
	d.run(start...)
	late.BMC.SetPending(redfish.Delay, 30)
	canary.Held.Store(false)
	d.waitRollout("saving", func(r fleet.Rollout) bool { return r.State.Ended() })
	if r := d.waitRollout("saving-rollback", is(fleet.RolloutDone)); len(r.Failed) > 0 {
		d.t.Fatalf("the rollback has failed nodes: %v", r.Failed)
	}
	changed := slices.DeleteFunc(slices.Concat(waves[:2]...), func(node string) bool { return node == late.Name })
	d.expectSince("after the rollback", before, changed, func(node string, c *tally) {
		now, most := tallyOf(d.byName[node]), tally{patches: c.patches + 2, reboots: c.reboots + 2}
		c.patches, c.reboots = most.patches, most.reboots
		if slices.Contains(waves[1], node) { // the failure may have come before its write, or before its reboot
			c.patches, c.reboots = min(now.patches, most.patches), min(now.reboots, most.reboots)
		}
	})
	late.BMC.SetPending(redfish.Delay, 60) // the present value, so nothing is pending
	d.expect("pending settings", func(m *coldstart.Machine) (any, any) { return len(m.BMC.Pending()) > 0, m == d.foreign })
}

func (d *drift) updateFirmware() {
	d.setBaselines("--firmware", "bios="+coldstart.FlashedVersion)
	before := d.tallies()
	start := d.startCommand("flash", "--firmware", "/opt/site/update-bios", "@all")
	waves := d.plan(start)
	canary := d.byName[waves[0][0]]
	canary.Held.Store(true)
	d.run(start...)
	d.waitMachine("flash", canary, func(c tally) bool { return c.flashes > 0 })
	d.replaceLeader()
	for _, c := range d.Controllers {
		d.refusal(c, "--force", "power", "cycle", canary.Name, "--yes")
	}
	canary.Held.Store(false)
	if r := d.waitRollout("flash", is(fleet.RolloutDone)); len(r.Failed) > 0 {
		d.t.Fatalf("nodes have failed: %v", r.Failed)
	}
	d.expectSince("after the update", before, slices.Concat(waves...), func(_ string, c *tally) {
		c.flashes++
		c.reboots++
	})
}

// forceReset interrupts an update of firmware, which the next boot must not repeat.
func (d *drift) forceReset() {
	m, before := d.Machines[0], d.tallies()
	d.run("node", "set", m.Name, "--firmware", "bios=2.5.0")
	m.Held.Store(true)
	d.run(d.startCommand("forced", "--firmware", "/opt/site/update-bios", m.Name)...)
	d.waitMachine("forced", m, func(c tally) bool { return c.flashes > before[m.Name].flashes })
	d.run("power", "cycle", m.Name, "--yes", "--force")
	check(d.t, lab.Poll(d.t.Context(), func(context.Context) (bool, string) { return m.Status().Off, "it has power" }))
	m.Held.Store(false)
	check(d.t, lab.PollLasting(d.t.Context(), func(ctx context.Context) (bool, string) {
		_, err := d.Controllers[0].Run(ctx, "rollout", "abort", "forced") // which is refused until the node is back
		return err == nil, fmt.Sprint(err)
	}))
	if m.Status().Off {
		d.t.Fatalf("the rollout was aborted while %s was off", m.Name)
	}
	check(d.t, d.WaitReady(d.t.Context()))
	d.expectSince("after the reset", before, []string{m.Name}, func(_ string, c *tally) {
		c.flashes++
		c.resets++
	})
}
