package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// exampleReport has 13 nodes, of which one fails and the last one needs twice as long as the others.
func exampleReport() rollout.RolloutReport {
	r := rollout.RolloutReport{RolloutView: api.RolloutView{
		Rollout: fleet.Rollout{Name: "debian-5", Target: fleet.Target{Image: fleet.ImageRef{Name: "debian", Version: 5}}, State: fleet.RolloutDone, Author: "root", Started: testNow,
			Waves: [][]string{{"n1"}, {"n2", "n3", "n4", "n5"}, {"n6", "n7", "n8", "n9", "n10", "n11", "n12", "n13"}}, Failed: map[string]string{"n7": "7 GPUs instead of 8 <script>"}},
		Ready: []int{1, 4, 7},
	}}
	for i, wave := range r.Waves {
		began := testNow.Add(time.Duration(i) * 4 * time.Minute)
		r.WavesBegun = append(r.WavesBegun, began)
		for j, node := range wave {
			if r.Failed[node] != "" {
				continue
			}
			at := began.Add(10 * time.Second)
			b := rollout.RolloutBoot{Node: node, Wave: i + 1, FromControllers: 5e6, FromNodes: 400e6}
			for _, p := range []struct {
				phase fleet.Phase
				after int
			}{{fleet.PhaseDHCP, 0}, {fleet.PhaseScript, 60 + j}, {fleet.PhaseInitramfs, 4}, {fleet.PhaseAgent, 6}, {fleet.PhaseImage, 20}, {fleet.PhaseVerified, 1}, {fleet.PhaseSwitched, 2}, {fleet.PhaseBooted, 30}, {fleet.PhaseReady, 5}} {
				at = at.Add(time.Duration(p.after) * time.Second)
				b.Phases = append(b.Phases, fleet.PhaseEvent{Phase: p.phase, At: at})
			}
			r.Boots = append(r.Boots, b)
		}
	}
	return r
}

func TestReportShowsWhereTheTimeWent(t *testing.T) {
	s := summarizeReport(exampleReport())
	clock := func(minutes int) string {
		return testNow.Add(time.Duration(minutes) * time.Minute).Local().Format("15:04:05")
	}
	want := fmt.Sprintf(`debian-5: done, wave 3 of 3, 12 of 13 nodes done, 1 failed

WAVE  NODES    BEGAN     TOOK   DONE  FAILED  FIRMWARE  KERNEL  IMAGE  SYSTEM  CHECKS
1     n1       %s  2m18s  1     0       1m00s     10s     21s    32s     5.0s
2     n[2-5]   %s  2m21s  4     0       1m01s     10s     21s    32s     5.0s
3     n[6-13]  %s  2m25s  7     1       1m04s     10s     21s    32s     5.0s

SLOWEST  WAVE  TOOK   FIRMWARE  KERNEL  IMAGE  SYSTEM  CHECKS
n13      3     2m15s  1m07s     10s     21s    32s     5.0s
n12      3     2m14s  1m06s     10s     21s    32s     5.0s
n11      3     2m13s  1m05s     10s     21s    32s     5.0s
n10      3     2m12s  1m04s     10s     21s    32s     5.0s
n5       2     2m11s  1m03s     10s     21s    32s     5.0s

Of the image, controllers sent 60 MB and nodes 4.8 GB.

n7 failed: 7 GPUs instead of 8 <script>
`, clock(0), clock(4), clock(8))
	if diff := cmp.Diff(want, s.String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	file := filepath.Join(t.TempDir(), "report.html")
	if err := writePage(file, s); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Rollout debian-5", "<polyline", "7 GPUs instead of 8 &lt;script&gt;", "wave 3, 8m00s", `title="firmware 1m`, "n13"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page has no %q", want)
		}
	}
	if strings.Contains(string(page), "ZgotmplZ") || strings.Contains(string(page), "http") {
		t.Errorf("the page is not whole, or refers to others:\n%s", page)
	}
}

func TestReportNamesTheTargetWhoWasOffAndEachPause(t *testing.T) {
	r := exampleReport()
	r.Name, r.Unseen, r.Silent, r.WereOff = "spring", []string{"n2", "n3"}, []string{"n4"}, []string{"n5"}
	r.Pauses = []rollout.Pause{{At: testNow, Wave: 1, Reason: "paused by eve", Resumed: testNow, ResumedBy: "bob"}}
	s, file := summarizeReport(r), filepath.Join(t.TempDir(), "report.html")
	if err := writePage(file, s); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"unseen  n[2-3]: off or never booted; they boot into debian:5", "silent  n4: off or crashed",
		"n5: switched on only after", "paused by eve; resumed by bob",
	} {
		if !strings.Contains(string(page), want) || !strings.Contains(s.String(), want) {
			t.Errorf("the page or the text has no %q:\n%s", want, s)
		}
	}
	if want := "Rollout spring: debian:5"; !strings.Contains(string(page), want) {
		t.Errorf("the page has no %q", want)
	}
}

func TestAReasonDoesNotHideWhatBlocksARollout(t *testing.T) {
	v := api.RolloutView{Blocked: "no canary runs"}
	v.State, v.Reason = fleet.RolloutPaused, "by mia"
	if got, want := formatReasons(v), "\nwarning: no canary runs\n\npaused: by mia\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAFrozenReportNamesTheOutcomeOfEachNode(t *testing.T) {
	r := exampleReport()
	r.Frozen, r.Ended, r.Results = true, testNow, []fleet.NodesResult{
		{Nodes: "n1", Outcome: "done", At: testNow}, {Nodes: "n2", Outcome: "done", At: testNow.Add(time.Hour)},
		{Nodes: "n7", Outcome: "failed", Reason: "no\x1bGPU"},
	}
	s, file := summarizeReport(r), filepath.Join(t.TempDir(), "report.html")
	if err := writePage(file, s); err != nil {
		t.Fatal(err)
	}
	page, _ := os.ReadFile(file)
	for want, got := range map[string]string{
		"frozen at the end, " + dateTime(testNow):             s.String(),
		"done     n[1-2]\nfailed   n7":                        formatResults(r.Results, false),
		"done     n2     " + dateTime(r.Results[1].At):        formatResults(r.Results, true),
		"<td>done<td>n2<td>" + dateTime(r.Results[1].At)[:19]: string(page),
	} {
		if !strings.Contains(got, want) || strings.Contains(formatResults(r.Results, true), "\x1b") {
			t.Errorf("got no %q in:\n%s", want, got)
		}
	}
}
