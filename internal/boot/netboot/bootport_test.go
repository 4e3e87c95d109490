package netboot

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestScriptAndKexecNameTheBootPortFromOverlayVersion3On(t *testing.T) {
	const bootif = "BOOTIF=01-52-54-00-00-00-01 "
	for version, want := range map[int]string{2: bootif + "quiet", 3: bootif + "samara.ifname=eno1 quiet"} {
		c := testConfig(t, newRecorder())
		state := c.State()
		n, _ := state.Node("n1")
		n.KernelArgs = []string{"quiet"}
		err := n.Set("interfaces.default.device", "eno1")
		for _, command := range []fleet.Command{fleet.SetOverlayVersion{Version: version}, fleet.Put(n)} {
			if err == nil {
				state, err = state.Apply(fleet.Entry{Command: command}, state.Revision()+1)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		c.State = func() fleet.State { return state }
		s, address := open(t, c), netip.MustParseAddr("10.1.0.11")
		if script, _ := s.script(t.Context(), nodeMAC, address, ""); !strings.Contains(string(script), want) {
			t.Errorf("overlay version %d: the script lacks %q:\n%s", version, want, script)
		}
		if next, err := s.NextBoot(nodeMAC, address, ""); err != nil || !strings.HasSuffix(next.CommandLine, want) {
			t.Errorf("overlay version %d: a kexec gets %q, %v; want %q at the end", version, next.CommandLine, err, want)
		}
	}
}
