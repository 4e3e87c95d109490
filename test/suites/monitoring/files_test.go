// Package monitoring tests the alert rules, the Grafana dashboard and the manual's Prometheus configurations.
package monitoring

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/samara-hpc/samara/internal/monitor/problem"
)

const (
	checkout      = "../../../"
	rulesFile     = checkout + "packaging/prometheus-alerts.yml"
	dashboardFile = checkout + "packaging/grafana-dashboard.json"
	pageFile      = checkout + "docs/reference/metrics.md"
	howToFile     = checkout + "docs/how-to/monitoring.md"
	ruleTestsFile = "testdata/alerts.yml"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return string(text)
}

// matches returns the first group of every match of a pattern. There must be one.
func matches(t *testing.T, pattern, text string) (all []string) {
	t.Helper()
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	if len(all) == 0 {
		t.Fatalf("nothing matches %s", pattern)
	}
	return all
}

type rule struct {
	Alert, For          string
	Labels, Annotations map[string]string
}

func alertRules(t *testing.T) (alerts []rule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []rule } }
	check(t, yaml.Unmarshal([]byte(read(t, rulesFile)), &file))
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			if r.Alert != "" {
				alerts = append(alerts, r)
			}
		}
	}
	return alerts
}

// dashboardQueries returns the queries of all panels, with their variables.
func dashboardQueries(t *testing.T) (queries []string) {
	t.Helper()
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	check(t, json.Unmarshal([]byte(read(t, dashboardFile)), &dashboard))
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	return queries
}

func TestEveryAlertIsExplainedDocumentedAndTested(t *testing.T) {
	page, tests, alerts := read(t, pageFile), read(t, ruleTestsFile), alertRules(t)
	if rows := matches(t, "(?m)^\\| `(Samara\\w+)`", page); len(rows) != len(alerts) {
		t.Errorf("docs/reference/metrics.md has the alerts %s, want %d", rows, len(alerts))
	}
	for _, r := range alerts {
		if r.Annotations["summary"] == "" || r.Annotations["description"] == "" {
			t.Errorf("%s needs a summary, and a description that says what to do", r.Alert)
		}
		row := "| `" + r.Alert + "` | " + r.Labels["severity"] + " | " + strings.Replace(r.For, "m", " min", 1)
		if !strings.Contains(page, row) {
			t.Errorf("docs/reference/metrics.md lacks the row %s", row)
		}
		if !strings.Contains(tests, `alertname="`+r.Alert+`"`) {
			t.Errorf("%s does not fire in %s", r.Alert, ruleTestsFile)
		}
	}
}

// A query for a name that does not exist is no error for Prometheus, and an alert with one never fires. The tests of
// internal/api compare the page with the metrics of a controller.
func TestQueriesNameWhatExists(t *testing.T) {
	page, rules := read(t, pageFile), read(t, rulesFile)
	for _, name := range matches(t, `[^:\w](samara_\w+)`, rules+strings.Join(dashboardQueries(t), "\n")) {
		if !strings.Contains(page, "\n| `"+name+"` |") {
			t.Errorf("docs/reference/metrics.md has no metric %s", name)
		}
	}
	for _, codes := range matches(t, `code[=!~]+"([^"]+)"`, rules) {
		for code := range strings.SplitSeq(codes, "|") {
			if _, err := problem.ParseCode(code); err != nil {
				t.Error(err)
			}
		}
	}
}
