//go:build system && long

package fleet

import (
	"fmt"
	"strings"
	"testing"
)

func TestHistoryIsBoundedInBytes(t *testing.T) {
	s := fullHistory(t)

	// A few large changes are all that there is place for.
	large := edit(t, `{"node":{"name":"n2"}}`)
	large.Puts[0].Node.Resources = map[string]Resource{}
	for i := range 3 {
		large.Puts[0].Node.Resources[fmt.Sprint("r", i)] = Resource(`"` + strings.Repeat("x", 60<<10) + `"`)
	}
	for i := range 190 {
		large.Puts[0].Node.Rack = fmt.Sprintf("r%d", i)
		s = mustApply(t, s, large)
	}
	if s.history.bytes > MaxHistoryBytes || s.history.bytes < MaxHistoryBytes-(200<<10) {
		t.Errorf("%d bytes are remembered, want close to %d", s.history.bytes, MaxHistoryBytes)
	}
	if again := reread(t, s); again.history.bytes != s.history.bytes || again.history.since != s.history.since {
		t.Errorf("after a restart %d bytes since %d, want %d since %d",
			again.history.bytes, again.history.since, s.history.bytes, s.history.since)
	}
}
