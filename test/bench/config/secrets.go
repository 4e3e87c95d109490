package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"text/tabwriter"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// keytabSize is the size of the secret of each node, in bytes.
const keytabSize = 4096

// A secretFigure is the time of one command on a cluster whose nodes each have a secret and a template that reads it,
// beside that on a cluster without either.
type secretFigure struct {
	Command  string  `json:"command"`
	Without  float64 `json:"without_ms,omitempty"`
	With     float64 `json:"with_ms"`
	Ratio    float64 `json:"ratio,omitempty"`
	CPURatio float64 `json:"cpu_ratio,omitempty"`
}

// measureSecrets runs two clusters of many nodes. They take turns, so that they meet the same load.
func measureSecrets(ctx context.Context, o options) (figures []secretFigure, err error) {
	err = harness.WithController(ctx, o.samara, o.out, func(first *lab.Cluster, firstDir string) error {
		return harness.WithController(ctx, o.samara, o.out, func(second *lab.Cluster, secondDir string) (err error) {
			figures, err = compareSecrets(ctx, bench{o, firstDir, first.Controllers[0]},
				bench{o, secondDir, second.Controllers[0]})
			return err
		})
	})
	return figures, err
}

func compareSecrets(ctx context.Context, without, with bench) ([]secretFigure, error) {
	if err := without.addSite(ctx); err != nil {
		return nil, err
	}
	figures, err := with.addSecrets(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range []struct {
		name, prints string
		args         func(b bench, round int) []string
	}{
		{"node list", "n09999", func(bench, int) []string { return []string{"node", "list"} }},
		{"plan", "applied at the next boot: n[00000-09999]", func(b bench, _ int) []string {
			return []string{"plan", "-f", b.path("profile.yaml")}
		}},
		{"apply", "set node n", func(b bench, round int) []string {
			return []string{"apply", "-f", b.path([]string{"second.yaml", "site.yaml"}[round%2])}
		}},
	} {
		var all [2]costs
		for round := range with.secretRounds {
			for turn := range all {
				side := (turn + round) % 2 // neither is always the first
				b := [...]bench{without, with}[side]
				one, err := b.costOf(ctx, c.prints, c.args(b, round)...)
				if err != nil {
					return nil, err
				}
				all[side] = append(all[side], one)
			}
		}
		base, baseCPU := all[0].medians()
		ms, cpu := all[1].medians()
		figures = append(figures, secretFigure{c.name, base, ms, ms / base, cpu / baseCPU})
	}
	return figures, nil
}

// addSite writes the files that are applied and planned, and applies the first. All nodes have some overlays.
func (b bench) addSite(ctx context.Context, overlays ...string) error {
	for name, d := range map[string]config.Documents{
		"site.yaml":    site(many, "first"),
		"second.yaml":  site(many, "second"),
		"profile.yaml": {Profiles: []fleet.Profile{profile(everyone, "other")}},
	} {
		d.Profiles[0].SystemOverlays = overlays
		if err := b.write(name, d); err != nil {
			return err
		}
	}
	_, err := b.says(ctx, "added node n", "apply", "-f", b.path("site.yaml"))
	return err
}

// addSecrets is addSite with a keytab for each node. It returns how long it takes to store all, and to replace one.
func (b bench) addSecrets(ctx context.Context) ([]secretFigure, error) {
	files := map[string][]byte{"kerberos/etc/krb5.keytab.ww": []byte(`{{ Secret "/etc/krb5.keytab" }}`)}
	for i := range many {
		keytab := make([]byte, keytabSize)
		_, _ = rand.Read(keytab) // never fails
		files[fmt.Sprintf("keytabs/n%05d", i)] = keytab
	}
	for name, content := range files {
		if err := os.MkdirAll(filepath.Dir(b.path(name)), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(b.path(name), content, 0o600); err != nil {
			return nil, err
		}
	}
	if _, err := b.says(ctx, "kerberos", "overlay", "import", b.path("kerberos"), "kerberos"); err != nil {
		return nil, err
	}
	if err := b.addSite(ctx, "kerberos"); err != nil {
		return nil, err
	}
	all, err := b.costOf(ctx, "of n[00000-09999]", "secret", "set", "/etc/krb5.keytab", b.path("keytabs"))
	if err != nil {
		return nil, err
	}
	one, err := b.costOf(ctx, "of n00001",
		"secret", "set", "/etc/krb5.keytab", b.path("keytabs/n00002"), "--nodes", "n00001")
	return []secretFigure{
		{Command: "secret set, all nodes", With: all.Elapsed.Seconds() * 1000},
		{Command: "secret set, one node", With: one.Elapsed.Seconds() * 1000},
	}, err
}

func printSecrets(w io.Writer, figures []secretFigure) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintf(t, "%d secrets of %d bytes\twith\twithout\tratio\tof processor time\t\n", many, keytabSize)
	for _, f := range figures {
		beside := "\t\t"
		if f.Without > 0 {
			beside = fmt.Sprintf("%.0f ms\t%.2f\t%.2f", f.Without, f.Ratio, f.CPURatio)
		}
		_, _ = fmt.Fprintf(t, "%s\t%.0f ms\t%s\t\n", f.Command, f.With, beside) // Flush has the error
	}
	return t.Flush()
}
