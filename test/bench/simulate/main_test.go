package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/simulate"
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
{"purpose": "timed", "scenario": "server", "nodes": 4, "tmpfs": "default", "cpu_s_per_gb": {"http_client": 99}},
{"purpose": "timed", "scenario": "server", "nodes": 1, "tmpfs": "agent", "cpu_s_per_gb": {"http_client": 99}},
{"purpose": "timed", "scenario": "server", "nodes": 1, "tmpfs": "default",
	"cpu_s_per_gb": {"http_server": 0.2, "http_client": 1.5}}]}`

// workspace returns options with a file of rates and a copy of the real page.
func workspace(t *testing.T, rates string) options {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{"rate.json": rates, pageName: read(t, "../../../docs", pageName)}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return options{lab: filepath.Join(dir, "lab.json"), rate: filepath.Join(dir, "rate.json"), docs: dir, cores: 16}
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
	got, err := loadMeasured(workspace(t, rates).rate, 16)
	want := measured{"Test CPU", simulate.Costs{Cores: 16, Download: 2, Upload: 0.3, Controller: 0.75,
		HTTPServer: 0.2, HTTPClient: 1.5, Serial: 3e9, Connection: 1e9}}
	if err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestNothingIsWrittenWithoutMeasurements(t *testing.T) {
	for what, c := range map[string]struct{ parts, rates, want string }{
		"no profile":       {"cluster", strings.Replace(rates, "serial_", "", 1), "no figure for serial_gb_per_s"},
		"no run of HTTP":   {"large", strings.ReplaceAll(rates, `"server"`, `""`), "no figure for http_client"},
		"half a file":      {"cluster", rates[:100], "run make bench-rate"},
		"no lab":           {allParts, rates, "run make bench-swarm"},
		"an unknown table": {"all", rates, "choose from " + allParts},
	} {
		o := workspace(t, c.rates)
		o.parts = c.parts
		before := read(t, o.docs, pageName)
		if err := run(t.Context(), o); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", what, err, c.want)
		}
		if read(t, o.docs, pageName) != before {
			t.Errorf("%s: the page has changed", what)
		}
	}
}

func TestAnswerReplacesOnlyItsSections(t *testing.T) {
	o := workspace(t, rates)
	m, err := loadMeasured(o.rate, o.cores)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, err := clusterTable.load(o.docs)
	if err != nil {
		t.Fatal(err)
	}
	_, after, err := reductionTable.load(o.docs)
	if err != nil {
		t.Fatal(err)
	}
	between, _, _ := strings.Cut(rest, "<!-- make bench-simulate: reduction -->")
	q := question{few: 2, full: 6, many: 12, sizes: []int64{1e9}, links: []float64{1}}
	for range 2 {
		if err := q.write(t.Context(), o.docs, m); err != nil {
			t.Fatal(err)
		}
	}
	page := read(t, o.docs, pageName)
	if !strings.HasPrefix(page, before) || !strings.Contains(page, between) || !strings.HasSuffix(page, after) {
		t.Error("text outside the markers has changed")
	}
	for _, want := range []string{
		"| 6 | 1 GB | 1 GbE | 8.4 s |", "| simulated | 50 s | 17 s |", "| simulated, reduced | 100 s | 33 s |",
		"has 16 cores", "on Test CPU",
	} {
		if got := strings.Count(page, want); got != 1 {
			t.Errorf("the page has %q %d times, want once", want, got)
		}
	}
}

func TestLargerSwarmsAddTheDifferenceOfReducedRuns(t *testing.T) {
	a := answer{whole: map[int]float64{1: 5, 10: 8}, reduced: map[int]float64{1: 1, 10: 2, 100: 4}}
	if got, off := a.derive(10, 100), a.off(1, 10); got != 10 || off != -0.25 {
		t.Errorf("got %g s, off by %g; want 10 and -0.25", got, off)
	}
}
