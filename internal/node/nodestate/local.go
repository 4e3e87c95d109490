package nodestate

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file has the words for machines that boot their own disks. Their state is StateExternal.

// The values of Liveness.LocalSystem.
const (
	LocalReady     = "ready"     // its ready port answers
	LocalUnready   = "unready"   // its ready port does not answer
	LocalUnchecked = "unchecked" // it has no ready port
)

// LacksReadyPort reports whether a resolved node boots its own disk, and nothing shows when it is ready.
func LacksReadyPort(n fleet.Node) bool { return n.BootsLocally() && n.ReadyPort == 0 }

// A localBoot is what is known of a node with local_boot. The zero value is that of any other node.
type localBoot struct {
	isSet bool
	port  int
	boot  fleet.Boot // see fleet.Boot.Local
}

// liveness returns the liveness of a node whose state is StateExternal.
func (m localBoot) liveness(state fleet.State, node string, now time.Time) Liveness {
	if !m.isSet {
		return Liveness{}
	}
	l := Liveness{LocalSystem: LocalUnready, InMaintenance: state.InMaintenance(node)}
	switch {
	case m.port == 0:
		l.LocalSystem = LocalUnchecked
	case m.boot.IsReady(now):
		l.LocalSystem = LocalReady
	}
	if m.boot.PoweredOffBy != "" {
		l.Down = DownOff
	}
	return l
}

// localNote explains Liveness.LocalSystem, or is "".
func (v NodeView) localNote() string {
	if v.LocalSystem == "" {
		return ""
	}
	return fmt.Sprintf("it %v, and %s", fleet.ErrLocalBoot, map[string]string{
		LocalReady:     "its ready_port answers",
		LocalUnready:   "its ready_port does not answer",
		LocalUnchecked: "without ready_port nothing shows whether it runs",
	}[v.LocalSystem])
}
