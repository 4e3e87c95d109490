package hwfault

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const (
	ndr       = "400 Gb/sec (4X NDR)"
	active    = "4: ACTIVE"
	down      = "1: DOWN"
	linkDown  = "person: mlx5_4 port 1 is down"
	linkFlaps = "person: mlx5_4 port 1 has lost its link 3 times within an hour"
)

// A portRig is a rig with a sysfs that has the port 1 of mlx5_4, which is the second function of a card.
type portRig struct {
	*rig
	root string
}

func addPort(t testing.TB, root, device, address, layer string) {
	dir, pci := "sys/class/infiniband/"+device, "sys/devices/"+address
	files := map[string]string{
		dir + "/device": "->../../../devices/" + address, pci + "/net/if_" + device + "/dev_port": "0",
		dir + "/ports/1/state": active, dir + "/ports/1/rate": ndr, dir + "/ports/1/link_layer": layer,
		"sys/class/net/if_" + device + "/flags":                    "0x1003",
		"sys/class/net/if_" + device + "/statistics/rx_crc_errors": "7",
	}
	for _, name := range []string{"link_downed", "symbol_error", "port_rcv_errors", "link_error_recovery"} {
		files[dir+"/ports/1/counters/"+name] = "200"
	}
	writeFiles(t, root, files)
}

func newPortRig(t *testing.T, layer string) portRig {
	r := portRig{newRig(t), t.TempDir()}
	addPort(t, r.root, "mlx5_4", "0000:1a:00.1", layer)
	return r
}

// set changes files, given as NAME=TEXT below the port or, with "net/", below its interface. Then the agent reads.
func (r portRig) set(changes ...string) {
	for _, change := range changes {
		name, text, _ := strings.Cut(change, "=")
		if below, ok := strings.CutPrefix(name, "net/"); ok {
			name = "sys/class/net/if_mlx5_4/" + below
		} else {
			name = "sys/class/infiniband/mlx5_4/ports/1/" + name
		}
		writeFiles(r.t, r.root, map[string]string{name: text})
	}
	r.clock = r.clock.Add(20 * time.Second)
	r.SetPorts(readPorts(r.root, func(device string) (int, error) { // the file losses stands for the driver's count
		if n, err := strconv.Atoi(sysfs.Text(r.root, "sys/class/net", device, "losses")); err == nil {
			return n, nil
		}
		return noCount, nil
	}))
}

func TestReadingsOfAPortAreJudged(t *testing.T) {
	const errors = "notice person: mlx5_4 port 1 counts too many errors"
	const slow = "notice person: mlx5_4 port 1 has come back at a lower rate"
	for name, c := range map[string]struct {
		layer    string
		readings string // their changes, with | between them
		want     string
	}{
		"old counts":           {"InfiniBand", "||", ""},
		"never up":             {"InfiniBand", "state=" + down + ";rate=10 Gb/sec (4X SDR)|||", ""},
		"up late":              {"InfiniBand", "state=2: INIT||state=" + active + "|", ""},
		"down once":            {"InfiniBand", "|state=" + down + "|state=" + active, ""},
		"down":                 {"InfiniBand", "|state=" + down + "|", "notice " + linkDown},
		"no subnet manager":    {"InfiniBand", "|state=2: INIT|", "notice " + linkDown},
		"back":                 {"InfiniBand", "|state=" + down + "||state=" + active, ""},
		"back and slow":        {"InfiniBand", "|state=" + down + "||state=" + active + ";rate=200 Gb/sec (2X NDR)", slow},
		"faster":               {"InfiniBand", "rate=2.5 Gb/sec (1X SDR)|rate=" + ndr + "|", ""},
		"two flaps":            {"InfiniBand", "|counters/link_downed=202", ""},
		"three short flaps":    {"InfiniBand", "|counters/link_downed=201|counters/link_downed=203", "notice " + linkFlaps},
		"a counter at its end": {"InfiniBand", strings.Repeat("|state="+down+"|state="+active, 3), "notice " + linkFlaps},
		"counters reset":       {"InfiniBand", "|counters/link_downed=0;counters/symbol_error=0|", ""},
		"few errors":           {"InfiniBand", "|counters/symbol_error=320;counters/port_rcv_errors=320", ""},
		"many errors":          {"InfiniBand", "|counters/symbol_error=300|counters/symbol_error=321", errors},
		"errors of one flap":   {"InfiniBand", "|counters/symbol_error=9000;counters/link_downed=201|", ""},
		"congestion":           {"InfiniBand", "|counters/port_xmit_discards=9000|", ""},
		"RoCE down":            {"Ethernet", "|state=" + down + "|", "notice " + linkDown},
		"RoCE switched off":    {"Ethernet", "|state=" + down + ";net/flags=0x1002||", ""},
		"RoCE flaps":           {"Ethernet", "net/losses=5|net/losses=8", "notice " + linkFlaps},
		"RoCE is tuned":        {"Ethernet", "net/losses=5|net/carrier_down_count=9", ""},
		"tuned, uncounted":     {"Ethernet", "|net/carrier_down_count=9", ""},
		"a count comes late":   {"Ethernet", "|net/losses=9|net/losses=|net/losses=9", ""},
		"seen, uncounted":      {"Ethernet", strings.Repeat("|state="+down+"|state="+active, 3), "notice " + linkFlaps},
		"RoCE in a bond flaps": {
			"Ethernet", "gid_attrs/ndevs/0=bond0;net/../bond0/flags=0x1403;net/losses=0|net/losses=3", "notice " + linkFlaps,
		},
		"RoCE errors":        {"Ethernet", "|net/statistics/rx_crc_errors=500", errors},
		"a virtual function": {"InfiniBand", "../../device/physfn=|state=" + down + "|", ""},
	} {
		r := newPortRig(t, c.layer)
		for reading := range strings.SplitSeq(c.readings, "|") {
			r.set(strings.FieldsFunc(reading, func(r rune) bool { return r == ';' })...)
		}
		r.want(name, strings.FieldsFunc(c.want, func(rune) bool { return false })...)
	}
}

func TestAPortWhoseDriverIsUnloadedIsNoFault(t *testing.T) {
	r := newPortRig(t, "InfiniBand")
	r.set()
	if err := os.RemoveAll(filepath.Join(r.root, "sys/class/infiniband")); err != nil {
		t.Fatal(err)
	}
	r.set()
	r.set()
	r.want("without the driver")
}

func TestALinkThatIsDownStaysAFaultUntilItIsBack(t *testing.T) {
	r := newPortRig(t, "InfiniBand")
	r.set()
	r.set("state=" + down)
	r.set()
	if got := r.Links(); !maps.Equal(got, map[string]int{"if_mlx5_4": 400}) {
		t.Errorf("while the fault may be the fabric's, the interfaces %v are excused", got)
	}
	r.store()
	r.want("once it is stored", linkDown)
	if got := r.Links(); len(got) > 0 {
		t.Errorf("with a fault of its own, the interfaces %v are excused", got)
	}
	r.boot()
	r.set()
	r.want("in a boot in which it was never up", linkDown)
	r.set("state="+active, "rate=100 Gb/sec (1X NDR)")
	r.store()
	r.want("at a lower rate than in the boot before", "person: mlx5_4 port 1 has come back at a lower rate")
	r.set("rate=" + ndr)
	r.want("at its full rate", "ended")
}

func TestAPortThatIsClearedWhileItIsDownIsOutOfUse(t *testing.T) {
	r := newPortRig(t, "InfiniBand")
	r.set()
	r.set("state=" + down)
	r.set()
	r.clear()
	r.set()
	r.set()
	r.want("after the clearing")
}

func TestFlapsLastOnlyIfTheyAreStored(t *testing.T) {
	r := newPortRig(t, "InfiniBand")
	r.set()
	r.set("counters/link_downed=203")
	r.clock = r.clock.Add(LinkMemory)
	r.set()
	r.set("counters/link_downed=204")
	r.want("after flaps of the fabric, and one more")
	r.set("counters/link_downed=206")
	r.store()
	r.clock = r.clock.Add(48 * time.Hour)
	r.boot()
	r.set()
	r.want("after flaps of its own", linkFlaps)
	r.parts[r.part("MT1")].Serial = "MT2"
	r.read()
	r.want("with another card", "ended")
}

// BenchmarkIdle is what an agent does at each look at a machine with ten ports and 400 PCI devices. Its baseline is the
// reading of one file for each port.
func BenchmarkIdle(b *testing.B) {
	r := portRig{newRig(b), b.TempDir()}
	for i := range 400 {
		writeFiles(b, r.root, map[string]string{fmt.Sprintf("%s/0000:%02x:%02x.0", pciDevices, i/2, i%2): "->x"})
	}
	for i := range 10 {
		addPort(b, r.root, fmt.Sprint("mlx5_", i), fmt.Sprintf("0000:c%d:00.0", i), "InfiniBand")
	}
	b.Run("baseline", func(b *testing.B) {
		for b.Loop() {
			for i := range 10 {
				if _, err := os.ReadFile(fmt.Sprintf("%s/sys/class/infiniband/mlx5_%d/ports/1/state", r.root, i)); err != nil {
					b.Fatal(err)
				}
			}
		}
	})
	b.Run("look", func(b *testing.B) {
		for b.Loop() {
			r.SetBus(ReadBus(r.root))
			r.SetPorts(ReadPorts(r.root))
			if found := r.Findings(); found.Ports != 10 || len(found.Faults)+len(found.Notices) > 0 {
				b.Fatalf("got %+v", found)
			}
		}
	})
}
