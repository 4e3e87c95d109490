package difference

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestFieldsOfDisksAreThoseThatAwaitTheSwitch(t *testing.T) {
	var off fleet.State
	awaits := map[string]bool{}
	for _, f := range fleet.Fields() {
		first, _, _ := strings.Cut(f.Path, ".")
		awaits[first] = awaits[first] || f.Applied != "" && off.UnappliedPart(fleet.Settings{}, f.Path) != ""
	}
	for first, want := range awaits {
		if IsOfDisks(first) != want {
			t.Errorf("IsOfDisks(%q) = %t, want %t", first, !want, want)
		}
	}
}
