package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// rates is a file of bench-rate with invented figures. Runs that cost 99 must not count.
const rates = `{"processor": {"name": "Test CPU"},
"serial_gb_per_s": 3, "connection_gb_per_s": 1, "node_upload_cpu_s_per_gb": 0.3, "runs": [
{"purpose": "timed", "scenario": "controller", "nodes": 1, "image_hash": "auto",
	"cpu_s_per_gb": {"controller": 0.5, "downloading_node": 1}},
{"purpose": "timed", "scenario": "controller", "nodes": 1, "image_hash": "auto",
	"cpu_s_per_gb": {"controller": 1, "downloading_node": 3}},
{"purpose": "timed", "scenario": "controller", "nodes": 1, "image_hash": "sha256", "cpu_s_per_gb": {"controller": 99}},
{"purpose": "profiled", "scenario": "controller", "nodes": 1, "image_hash": "auto", "cpu_s_per_gb": {"controller": 99}},
{"purpose": "timed", "scenario": "node", "nodes": 1, "image_hash": "auto", "cpu_s_per_gb": {"downloading_node": 99}}]}`

// swarms is a file of bench-swarm with invented figures.
const swarms = `{"runs": [
{"system": "stock", "scenario": "at once", "nodes": 16, "racks": 2, "makespan_s": 99},
{"system": "samara", "scenario": "2 frozen", "nodes": 16, "racks": 2, "makespan_s": 99},
{"system": "samara", "scenario": "at once", "nodes": 16, "racks": 2, "origins": 1, "makespan_s": 50,
	"image_bytes": 1048576, "link_bytes_per_s": 1000000}]}`

// workspace returns options with the results of the other benchmarks, and a copy of the real page.
func workspace(t *testing.T, rates, swarms string) options {
	t.Helper()
	dir := t.TempDir()
	page := read(t, "../../../docs", pageName)
	for name, text := range map[string]string{"bench-rate.json": rates, "bench-swarm.json": swarms, pageName: page} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return options{out: dir, docs: dir, cores: 16}
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestCostsAreMediansOfTimedRuns(t *testing.T) {
	m, err := loadMeasured(filepath.Join(workspace(t, rates, swarms).out, "bench-rate.json"), 16)
	want := virtualswarm.Costs{Cores: 16, Download: 2, Upload: 0.3, Controller: 0.75, Serial: 3e9, Connection: 1e9}
	if err != nil || m.costs != want {
		t.Errorf("got %+v, %v; want %+v", m.costs, err, want)
	}
}

func TestNothingRunsWithoutMeasurements(t *testing.T) {
	for want, o := range map[string]options{
		"run make bench-rate":  workspace(t, strings.ReplaceAll(rates, "serial_gb", "other"), swarms),
		"run make bench-swarm": workspace(t, rates, strings.ReplaceAll(swarms, "samara", "http")),
	} {
		if err := run(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestATableReplacesOnlyItsSection(t *testing.T) {
	docs := workspace(t, rates, swarms).docs
	before, after, err := clusterTable.load(docs)
	if err == nil {
		err = clusterTable.write(docs, "new\n")
	}
	got := read(t, docs, pageName)
	if err != nil || got != before+"\nnew\n\n"+after || !strings.Contains(after, "## DNS") {
		t.Errorf("got %v and the page:\n%s", err, got)
	}
}

func TestAResultIsKeptUnlessItIsAskedForOrItsScenarioDiffers(t *testing.T) {
	r := runner{dir: t.TempDir(), only: regexp.MustCompile("^again$")}
	runs := 0
	for _, step := range []struct {
		name        string
		nodes, want int
	}{{"once", 1, 1}, {"once", 1, 1}, {"once", 2, 2}, {"again", 1, 3}, {"again", 1, 4}} {
		got, err := keep(r, step.name, virtualswarm.Scenario{Nodes: step.nodes}, func() (int, error) {
			runs++
			return runs, nil
		})
		if err != nil || got != step.want {
			t.Errorf("%+v: got the result of run %d, %v", step, got, err)
		}
	}
}

func TestFiguresComeFromTheirRows(t *testing.T) {
	lab, err := loadLabRun(filepath.Join(workspace(t, rates, swarms).out, "bench-swarm.json"))
	if err != nil {
		t.Fatal(err)
	}
	rows := realRows(virtualswarm.Costs{}, lab)
	for i, r := range rows {
		rows[i].Real = map[string]virtualswarm.Result{
			"lab":         {Last: 25, OriginCopies: 1.25},
			"nodes-256":   {Last: 1},
			"power-loss":  {Last: 4, OriginCopies: 1.5, OriginPeers: 7},
			"large-image": {Last: 2 * r.Scenario.LinkTime().Seconds()},
			"nodes-1000":  {Last: 5, CrossRack: 0.25},
			"nodes-250":   {Last: 2},
			"nodes-4000":  {Last: 12},
		}[r.Name]
		rows[i].Model.Last = rows[i].Real.Last
	}
	rows[1].Model.Last = 0.75
	want := figures{Nodes1000: 5, LargeImageRatio: 2, Nodes4000Ratio: 6, OriginCopies: 1.25, OriginPeers: 7,
		CrossRackShare: 0.25, PowerLossExtra: 3, PowerLossCopies: 1.5, LabOff: -0.5, ModelOff: 0.25, Rows: rows}
	if got := figuresOf(rows, nil, lab); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
