package observe

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestBootOfAMachineWithItsOwnDisk(t *testing.T) {
	nfs := netip.MustParseAddrPort("10.1.0.11:2049")
	steps := map[string]func(*Journal, *time.Time){
		"port":     func(j *Journal, _ *time.Time) { j.SetLocal(map[string]netip.AddrPort{"n1": nfs}) },
		"no-port":  func(j *Journal, _ *time.Time) { j.SetLocal(map[string]netip.AddrPort{"n1": {}}) },
		"unset":    func(j *Journal, _ *time.Time) { j.SetLocal(nil) },
		"answers":  func(j *Journal, _ *time.Time) { j.RecordPort("n1", nfs, true) },
		"refuses":  func(j *Journal, _ *time.Time) { j.RecordPort("n1", nfs, false) },
		"on":       func(j *Journal, now *time.Time) { j.RecordPower(testMAC, *now, "") },
		"soft":     func(j *Journal, _ *time.Time) { j.RecordShutdown(testMAC, "mia") },
		"off":      func(j *Journal, _ *time.Time) { j.RecordOff(testMAC, "mia") },
		"firmware": func(j *Journal, _ *time.Time) { j.RecordPhase(testMAC, fleet.PhaseDHCP, "") },
		"agent":    func(j *Journal, _ *time.Time) { j.RecordReport("n1", testMAC, running("b1", time.Hour)) },
		"later":    func(_ *Journal, now *time.Time) { *now = now.Add(10 * time.Minute) },
	}
	for story, want := range map[string]string{
		"port":                                    "unknown",
		"port answers":                            "ready",
		"port answers port":                       "ready",
		"port answers refuses":                    "unknown",
		"port answers no-port":                    "unknown",
		"no-port answers":                         "unknown",
		"port answers unset":                      "unknown",
		"port answers soft answers":               "ready stopping",
		"port answers soft answers refuses":       "stopping",
		"port answers soft answers refuses later": "off",
		"port answers soft later answers":         "ready",
		"port answers off":                        "off",
		"port answers off refuses on":             "starting",
		"port answers on":                         "starting",
		"port on answers":                         "ready",
		"port on answers refuses":                 "unknown",
		"port off later answers":                  "ready",
		"port off later answers refuses":          "unknown",
		"no-port off":                             "off",
		"no-port off on":                          "unknown",
		"no-port off firmware":                    "unknown",
		"agent port answers":                      "agent ready",
		"agent port later":                        "unknown",
		"agent port later firmware later answers": "ready",
	} {
		j, now := newJournal()
		for step := range strings.FieldsSeq(story) {
			*now = now.Add(time.Second)
			steps[step](j, now)
		}
		b := j.Present("n1")
		var got []string
		add := func(word string, is bool) {
			if is {
				got = append(got, word)
			}
		}
		add("unknown", b.Node == "")
		add("agent", b.Node != "" && !b.Local)
		add("ready", b.IsReady(*now))
		add("stopping", b.ShuttingDown)
		add("off", b.PoweredOffBy == "mia")
		add("starting", b.Progress().Phase == fleet.PhasePower && b.PoweredOffBy == "")
		if strings.Join(got, " ") != want || j.Latest()["n1"].LastSeen != b.LastSeen {
			t.Errorf("%s: got %q, want %q, also among all boots", story, got, want)
		}
	}
}
