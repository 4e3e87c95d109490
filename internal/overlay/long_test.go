//go:build system && long

package overlay

import "testing"

func TestWorkerEndsWithATemplateThatTakesTooMuchTime(t *testing.T) {
	wantWorkerToEnd(t, `{{len (uniq (until 1000000))}}`, "10s of processor time") // quadratic
}
