package fleet

import (
	"fmt"
	"strconv"
)

// InitCluster is the first command of every log.
type InitCluster struct {
	Cluster  Cluster   `json:"cluster"`
	Networks []Network `json:"networks,omitempty"`
}

// Kind implements Command.
func (InitCluster) Kind() string { return "cluster.init" }

func (c InitCluster) raisesTo() int { return c.Cluster.Format }

func (c InitCluster) apply(s State, a entryContext) (State, error) {
	if s.cluster != nil {
		return s, fmt.Errorf("cluster %s: %w", s.cluster.Name, ErrExists)
	}
	if err := c.Cluster.check(); err != nil {
		return s, err
	}
	cluster := c.Cluster
	cluster.Revision = a.rev
	s.cluster = &cluster
	if len(c.Networks) == 0 {
		return s, nil
	}
	return Put(c.Networks...).apply(s, a)
}

// SetFormat raises the cluster's format, once every controller reads it. A controller that does not read it stops.
type SetFormat struct {
	Format int `json:"format"`
}

// Kind implements Command.
func (SetFormat) Kind() string { return "cluster.format" }

func (c SetFormat) raisesTo() int { return c.Format }

func (c SetFormat) apply(s State, a entryContext) (State, error) {
	switch now := s.Format(); {
	case s.cluster == nil:
		return s, errNoCluster()
	case c.Format < now:
		return s, fmt.Errorf("%w format %d: the cluster is at %d, and older entries stay in its log", ErrInvalid, c.Format, now)
	case c.Format == now:
		return s, nil
	}
	cluster := *s.cluster
	cluster.Format = c.Format
	cluster.Revision = a.rev
	s.cluster = &cluster
	s.operation = &Operation{Kind: "format", Name: strconv.Itoa(c.Format), Action: "set"}
	return s, nil
}

// RotateKeys replaces the CA and the gossip key. The old ones are accepted until RemoveOldKeys.
type RotateKeys struct {
	CA      []byte `json:"ca"`     // as in Cluster
	OldCA   []byte `json:"old_ca"` // likewise
	CAKey   Secret `json:"ca_key"`
	MeshKey Secret `json:"mesh_key"`

	HostKeySeed Secret `json:"host_key_seed,omitempty" since:"18"` // also starts a HostKeyRotation
}

// Kind implements Command.
func (RotateKeys) Kind() string { return "keys.rotate" }

func (c RotateKeys) apply(s State, a entryContext) (State, error) {
	switch {
	case s.cluster == nil:
		return s, errNoCluster()
	case s.cluster.Rotating():
		return s, fmt.Errorf("keys of the cluster %w: they are being rotated already; samara cluster rotate-keys shows how far that is", ErrConflict)
	case len(c.OldCA) == 0:
		return s, fmt.Errorf("%w keys: without the old CA", ErrInvalid)
	}
	cluster := *s.cluster
	cluster.OldCA, cluster.OldMeshKey = c.OldCA, cluster.MeshKey
	cluster.CA, cluster.CAKey, cluster.MeshKey, cluster.Revision = c.CA, c.CAKey, c.MeshKey, a.rev
	if err := cluster.check(); err != nil {
		return s, err
	}
	s = s.filterCertificates(func(one *Certificate) bool {
		one.OldCA = true
		return true
	})
	s.cluster = &cluster
	s.operation = &Operation{Kind: "keys", Action: "rotate"}
	if len(c.HostKeySeed) == 0 {
		return s, nil
	}
	s, err := RotateHostKeys{Step: HostKeysStart, Seed: c.HostKeySeed}.apply(s, a)
	s.operation = &Operation{Kind: "keys and host keys", Action: "rotate"}
	return s, err
}

// RemoveOldKeys ends the rotation of the keys, and with it the certificates of users that the old CA signed.
type RemoveOldKeys struct{}

// Kind implements Command.
func (RemoveOldKeys) Kind() string { return "keys.finish" }

func (RemoveOldKeys) apply(s State, a entryContext) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	if !s.cluster.Rotating() {
		return s, nil
	}
	cluster := *s.cluster
	cluster.OldCA, cluster.OldMeshKey, cluster.Revision = nil, nil, a.rev
	s.cluster = &cluster
	s = s.filterCertificates(func(one *Certificate) bool { return !one.OldCA })
	s.operation = &Operation{Kind: "old keys", Action: "delete"}
	return s, nil
}

// RotateHostKeys takes one step of a HostKeyRotation.
type RotateHostKeys struct {
	Step HostKeyStep `json:"step"`
	Seed Secret      `json:"seed,omitempty"` // the new one, sealed; only for HostKeysStart
}

// Kind implements Command.
func (RotateHostKeys) Kind() string { return "keys.host" }

func (c RotateHostKeys) apply(s State, a entryContext) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	if err := c.check(s.cluster.HostKeyRotation.Step); err != nil {
		return s, err
	}
	cluster := *s.cluster
	rotation := &cluster.HostKeyRotation
	switch c.Step {
	case HostKeysStart:
		*rotation = HostKeyRotation{Step: c.Step, Revision: a.rev, OldSeed: cluster.HostKeySeed, NewSeed: c.Seed}
	case HostKeysSwitch:
		if len(cluster.KubernetesSeed) == 0 {
			cluster.KubernetesSeed = cluster.HostKeySeed
		}
		cluster.HostKeySeed = rotation.NewSeed
		rotation.Step, rotation.Revision = c.Step, a.rev
	case HostKeysFinish, HostKeysCancel:
		*rotation = HostKeyRotation{}
	}
	cluster.Revision = a.rev
	s.cluster = &cluster
	s.operation = &Operation{Kind: "host key rotation", Action: string(c.Step)}
	return s, nil
}

// check returns why c is malformed, or cannot follow the last step of a rotation.
func (c RotateHostKeys) check(last HostKeyStep) error {
	const command = "samara cluster rotate-host-keys"
	follows, known := map[HostKeyStep]HostKeyStep{
		HostKeysStart: "", HostKeysSwitch: HostKeysStart, HostKeysCancel: HostKeysStart, HostKeysFinish: HostKeysSwitch,
	}[c.Step]
	var reason string
	switch {
	case !known:
		return fmt.Errorf("%w step %.20q: want start, switch, finish or cancel", ErrInvalid, string(c.Step))
	case (c.Step == HostKeysStart) != (len(c.Seed) > 0):
		return fmt.Errorf("%w step %s: the start of a rotation needs a seed, and no other step has one", ErrInvalid, c.Step)
	case follows == last:
		return nil
	case last == HostKeysStart:
		reason = "one has started, and nodes still boot with the old keys; " +
			"to go on: " + command + " --switch; to end it: " + command + " --cancel"
	case last == HostKeysSwitch:
		reason = "nodes already boot with the new keys of one; to end it: " + command + " --finish"
	default:
		reason = "none has started; to start one: " + command
	}
	return fmt.Errorf("%w step: cannot %s a rotation of the SSH host keys: %s", ErrInvalid, c.Step, reason)
}
