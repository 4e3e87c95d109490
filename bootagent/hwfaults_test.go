package bootagent

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

const testGPU = "GPU 0 (serial G0, 0000:9b:00.0)"

// newGPUNode returns a node with a GPU and an InfiniBand port, and with on_fault quarantine. It has not booted.
func newGPUNode(t *testing.T) *watchedNode {
	n := newWatchedNode(t)
	n.mount()
	for name, text := range map[string]string{
		"bus/pci/devices/0000:9b:00.0/class": "0x030200", "bus/pci/devices/0000:9b:00.0/unique_id": "G0",
		"class/infiniband/mlx5_0/ports/1/state": "4: ACTIVE", "class/infiniband/mlx5_0/ports/1/rate": "400 Gb/sec",
		"class/infiniband/mlx5_0/device/net/ib0/x": "",
		"class/net/ib0/device/x":                   "", "class/net/ib0/carrier": "1", "class/net/ib0/speed": "400000",
	} {
		n.write("sys/"+name, text)
	}
	n.goroutines.Go(func() { n.hwFaults.run(n.ctx) })
	n.order(fleet.FaultOrder{Enforced: true})
	return n
}

func (n *watchedNode) order(o fleet.FaultOrder) {
	policy := fleet.HealthPolicy{
		Quarantine: true, Interval: time.Minute, Drain: n.logs("drain"), Undrain: n.logs("undrain"),
	}
	n.applyResponse(n.ctx, fleet.ReportResponse{Health: policy, Faults: o})
}

// logXid has the kernel log an Xid, and waits until the agent has published it.
func (n *watchedNode) logXid(code string) {
	n.hwFaults.addRecord(uint64(time.Now().UnixNano()), "NVRM: Xid (PCI:0000:9b:00): "+code+", pid=7, name=a, x")
	time.Sleep(2 * errorGather)
}

func TestAFaultOfHardwareQuarantinesOnlyIfItIsEnforced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newGPUNode(t)
		n.boot()
		for _, code := range []string{"13", "31", "43", "999"} {
			n.logXid(code)
		}
		n.want("after errors of a program, and an unknown one", "healthy ready")
		n.order(fleet.FaultOrder{})
		n.logXid("79")
		n.want("while it is not enforced", "healthy ready")
		if got := n.report().Notices; len(got) != 5 || got[0].Hardware.Code != "xid-79" {
			t.Errorf("the notices are %+v, want all five errors, with the fault first", got)
		}
		n.order(fleet.FaultOrder{Enforced: true})
		n.want("once it is enforced", "quarantined ready "+testGPU+" drain")
		if got := n.report().Health.Failure; !strings.HasPrefix(got, testGPU+" has fallen off the bus (Xid 79); a full") {
			t.Errorf("the reason is %q", got)
		}
	})
}

func TestASiteChangesTheClassOfACode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newGPUNode(t)
		n.boot()
		n.logXid("63")
		node := fleet.Node{Settings: fleet.Settings{FaultClass: map[string]string{"xid-63": "person"}}}
		n.order(fleet.FaultOrder{Enforced: true, Classes: node.FaultClass})
		n.want("with the setting", "quarantined ready "+testGPU+" drain")
		settings.Observe(t, node, "fault_class.xid-63", string(n.report().Faults[0].Hardware.Class))
		n.logXid("79")
		n.order(fleet.FaultOrder{Enforced: true, Classes: map[string]string{"xid-79": "record"}})
		n.want("with another one", "healthy ready drain undrain")
	})
}

func TestAMachineWithAStoredFaultNeverTakesJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := newGPUNode(t)
		before.boot()
		before.logXid("64")
		open := before.report().Faults
		n := newGPUNode(t)
		n.order(fleet.FaultOrder{Enforced: true, Open: open})
		n.boot()
		time.Sleep(time.Hour)
		n.want("in the next boot", "quarantined "+testGPU)
		n.order(fleet.FaultOrder{Enforced: true, Cleared: []string{open[0].Hardware.ID}})
		n.want("after a person has cleared it", "healthy ready")
	})
}

func TestALostLinkQuarantinesOnlyOnceTheLeaderHasStoredIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newGPUNode(t)
		n.manifest.Checks.Hardware = fleet.Hardware{Ports: 1, PortGbit: 400}
		n.boot()
		n.write("sys/class/infiniband/mlx5_0/ports/1/state", "1: DOWN")
		n.write("sys/class/net/ib0/carrier", "0")
		for range 20 {
			n.pass()
		}
		n.want("although it lacks a port that it must have", "healthy ready")
		n.order(fleet.FaultOrder{Enforced: true, Open: n.report().Notices})
		n.want("once the fault is its own", "quarantined ready mlx5_0 port 1 drain")
	})
}

func TestNewFirmwareCausesNoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newGPUNode(t)
		n.boot()
		n.health.update(func(s *fleet.HealthReport) { s.Flash.Running = true })
		n.logXid("79")
		n.want("during the update", "healthy ready")
	})
}
