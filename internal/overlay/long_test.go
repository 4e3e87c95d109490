//go:build system && long

package overlay

import "testing"

func TestWorkerEndsWithATemplateThatTakesTooMuchTime(t *testing.T) {
	wantWorkerToEnd(t, `{{len (uniq (until 1000000))}}`, "10s of processor time") // quadratic
}

func TestWorkerEndsWithATemplateThatKeepsWhatTheKernelGrants(t *testing.T) {
	// join takes 1.2 GB, which is between maxHeap and maxGrowth. uniq then keeps the template running.
	wantWorkerToEnd(t, `{{list (join (repeat 400000 "0123456789") (until 300)) (uniq (until 1000000))}}`,
		"MiB of memory")
}
