package difference

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestEveryServiceIsListedAsASwitch(t *testing.T) {
	off := SwitchesOff(fleet.OverlayVersion, true, fleet.Services{})
	for f := range reflect.TypeFor[fleet.Services]().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "dashboard_lock" {
			continue // it takes a feature away, so an upgraded cluster lacks nothing while it is off
		}
		if f.Tag.Get("field") == "-" {
			continue // it is no setting any more
		}
		if !slices.ContainsFunc(off, func(s Switch) bool { return strings.HasPrefix(s.Name+".", name+".") }) {
			t.Errorf("the service %s is not among the switches %v", name, off)
		}
	}
}
