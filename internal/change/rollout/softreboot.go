package rollout

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/image/softreboot"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// An Obstacle is why some running nodes cannot take an image by a soft reboot. Unless its author chooses the method,
// a rollout then reboots its other nodes too.
type Obstacle struct {
	Nodes  []string `json:"nodes"`
	Reason string   `json:"reason"`
}

// String returns "no soft reboot for n[1-4]: the kernel changes".
func (o Obstacle) String() string {
	return "no soft reboot for " + fleet.FoldNames(o.Nodes) + ": " + o.Reason
}

// Obstacles returns what keeps the running nodes among some from a soft reboot into an image version.
func (c Cluster) Obstacles(image fleet.ImageRef, nodes []string) (all []Obstacle) {
	_, v, err := c.State.ImageVersion(image)
	if image.IsZero() || err != nil {
		return nil
	}
	running := filter(nodes, c.runs)
	allLegacy := true // all these nodes have a systemd older than 254
	for n := range nodestate.Resolve(c.State, running) {
		b := c.Latest[n.Name]
		n.Image, allLegacy = image, allLegacy && b.Health.LegacySystemd
		reason := obstacleOf(c.State, n, b)
		if reason == "" {
			continue
		}
		at := slices.IndexFunc(all, func(o Obstacle) bool { return o.Reason == reason })
		if at < 0 {
			at, all = len(all), append(all, Obstacle{Reason: reason})
		}
		all[at].Nodes = append(all[at].Nodes, n.Name)
	}
	if need := c.NeedDiskSetup(running); len(need) > 0 {
		all = append(all, Obstacle{need, "disks must be set up"})
	}
	if len(all) > 0 || len(running) == 0 || c.SoftRebootObstacle == nil {
		return all
	}
	if reason := c.SoftRebootObstacle(v.Root.Digest, allLegacy); reason != "" {
		return []Obstacle{{running, reason}}
	}
	return nil
}

// obstacleOf returns why a soft reboot does not take a resolved node from its present boot to its next one, or "".
func obstacleOf(state fleet.State, n fleet.Node, b fleet.Boot) string {
	switch _, _, err := state.ImageVersion(b.Image); {
	case err != nil:
		return b.Image.String() + " is deleted, so its kernel is not known"
	case SameKernel(state, n, b.Image) == "":
		return "the kernel changes"
	case kubetags.HasOverlay(n.Settings):
		return "the network devices and firewall rules of pods would stay in the kernel"
	case softreboot.CheckSetting(n.Init) != nil:
		return "the setting init names another program than systemd"
	case b.Health.SoftReboot:
		return ""
	case !b.Health.LegacySystemd:
		return "the running init or agent has none"
	case !n.AllowsLegacySoftReboot():
		return "systemd is older than 254, and the setting legacy_soft_reboot is off"
	}
	return ""
}
