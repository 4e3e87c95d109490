package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/bench/harness"
)

// checkResult is the processor time of controller and workers, in seconds, for a site with hosts, users, mounts, munge
// and Slurm on all nodes.
type checkResult struct {
	CheckFew  float64 `json:"check_1000_s"` // samara overlay check, on a controller that has just started
	CheckMany float64 `json:"check_10000_s"`
	ProveAll  float64 `json:"prove_10000_s"` // a change of the profile of all 10,000 nodes
	ProveOne  float64 `json:"prove_one_s"`   // a change of one of them
}

const users = 200

// measureChecks measures on a controller without nodes.
func (b *bench) measureChecks(ctx context.Context) (r checkResult, err error) {
	if err := b.prepareSite(ctx); err != nil {
		return r, err
	}
	for _, size := range []struct {
		nodes  int
		result *float64
	}{{few, &r.CheckFew}, {many, &r.CheckMany}} {
		if err := b.applySite(ctx, size.nodes); err != nil {
			return r, err
		}
		if *size.result, err = b.coldCheck(ctx); err != nil {
			return r, err
		}
	}
	conf, err := b.Run(ctx, "overlay", "render", "n00000", "/etc/slurm/slurm.conf")
	if err != nil || !strings.Contains(conf, "09999") {
		return r, errors.Join(err, errors.New("slurm.conf lacks the last node"))
	}
	if r.ProveAll, err = b.cpuOf(ctx, "profile", "set", "all", "--tagadd", "slurm=CPUs=128"); err != nil {
		return r, err
	}
	r.ProveOne, err = b.cpuOf(ctx, "node", "set", "n00000", "--tagadd", "slurm=CPUs=32")
	return r, err
}

// coldCheck restarts the controller and measures its first check. It does not ask for the status, which checks too.
func (b *bench) coldCheck(ctx context.Context) (float64, error) {
	b.Kill()
	if err := b.Start(); err != nil {
		return 0, err
	}
	for {
		if _, err := b.Run(ctx, "profile", "list", "--consistency", "default"); err == nil {
			return b.cpuOf(ctx, "overlay", "check")
		}
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// cpuOf returns the seconds of processor time that a command costs the controller and its workers.
func (b *bench) cpuOf(ctx context.Context, args ...string) (float64, error) {
	before, err := harness.ProcessorTime(b.Controller)
	if err != nil {
		return 0, err
	}
	if _, err := b.Run(ctx, args...); err != nil {
		return 0, err
	}
	after, err := harness.ProcessorTime(b.Controller)
	return (after - before).Seconds(), err
}

// prepareSite imports an image, and sets the key of munge.
func (b *bench) prepareSite(ctx context.Context) error {
	root, err := harness.SmallRoot(ctx)
	if err != nil {
		return err
	}
	key := filepath.Join(b.dir, "munge.key")
	if err := os.WriteFile(key, bytes.Repeat([]byte{7}, 1024), 0o600); err != nil {
		return err
	}
	if _, err := b.Run(ctx, "image", "import", root, "os"); err != nil {
		return err
	}
	_, err = b.Run(ctx, "secret", "set", "/etc/munge/munge.key", key)
	return err
}

// applySite gives the cluster so many nodes.
func (b *bench) applySite(ctx context.Context, nodes int) error {
	accounts := []map[string]any{{"name": "munge", "uid": 900}}
	for i := range users {
		accounts = append(accounts, map[string]any{"name": fmt.Sprintf("user%d", i), "uid": 2000 + i})
	}
	text, err := json.Marshal(accounts)
	if err != nil {
		return err
	}
	d := documents(nodes, fleet.Settings{
		Image:           fleet.ImageRef{Name: "os"},
		RuntimeOverlays: []string{"syncuser", "munge", "slurm"},
		Tags:            map[string]string{"slurm": "CPUs=64 RealMemory=256000 Gres=gpu:4"},
		Resources: map[string]fleet.Resource{
			"localusers": fleet.Resource(text),
			"fstab":      `[{"file":"/home","spec":"10.64.0.1:/home"},{"file":"/opt","spec":"10.64.0.1:/opt"}]`,
		},
	})
	return b.apply(ctx, d)
}

// documents returns so many nodes, with a profile of all.
func documents(nodes int, all fleet.Settings) config.Documents {
	d := config.Documents{
		Networks: []fleet.Network{{Name: "large", Subnet: netip.MustParsePrefix("10.64.0.0/16"), DHCP: fleet.DHCPOff}},
		Profiles: []fleet.Profile{{Name: "all", Settings: all}},
	}
	for i := range nodes {
		n := fleet.Node{Name: fmt.Sprintf("n%05d", i), Profiles: []string{"all"}}
		n.Interfaces = []fleet.Interface{{
			Name: "default", Device: "eno1", MAC: fleet.MAC{2, 1, 0, 0, byte(i >> 8), byte(i)},
			IP: netip.AddrFrom4([4]byte{10, 64, byte(1 + i/250), byte(1 + i%250)}),
		}}
		d.Nodes = append(d.Nodes, n)
	}
	return d
}

func (b *bench) apply(ctx context.Context, d config.Documents) error {
	var text bytes.Buffer
	if err := config.Encode(&text, d); err != nil {
		return err
	}
	file := filepath.Join(b.dir, "site.yaml")
	if err := os.WriteFile(file, text.Bytes(), 0o644); err != nil {
		return err
	}
	_, err := b.Run(ctx, "apply", "-f", file, "--timeout", "5m")
	return err
}
