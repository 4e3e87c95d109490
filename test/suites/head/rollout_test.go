//go:build system

package head

import (
	"fmt"
	"strings"
	"testing"
)

// rollouts pauses a rollout of two nodes that are off, and takes the advice in each error and in the status.
func (h *head) rollouts(t *testing.T) {
	image := fmt.Sprintf("debian:%d", h.image(t).Number)
	h.samara(t, "node", "add", "r[1-2]", "--ip", "10.77.0.61", "--image", "debian")
	h.samara(t, "node", "set", "r1", "--netboot=false")
	h.try(t, h.fails(t, "rollout", "start", image, "r[1-2]", "--yes"), "samara explain r1")
	h.samara(t, "node", "unset", "r1", "--netboot")
	h.samara(t, "rollout", "start", image, "r[1-2]", "--name", "next", "--yes")
	h.try(t, h.fails(t, "rollout", "start", image, "r[1-2]", "--name", "next", "--yes"), "samara rollout status next")
	h.try(t, h.fails(t, "rollout", "status", "no-such"), "samara rollout list")
	h.samara(t, "rollout", "pause", "next")
	h.try(t, h.samara(t, "status"), "samara rollout resume next")
	h.samara(t, "rollout", "pause", "next")
	h.try(t, h.fails(t, "rollout", "watch"), "samara rollout status next")
	h.try(t, h.fails(t, "rollout", "start", image, "r1", "--yes"), "samara rollout abort next")
	if got := h.samara(t, "rollout", "status", "next"); !strings.Contains(got, "next: aborted") {
		t.Errorf("samara rollout status:\n%s", got)
	}
	h.samara(t, "node", "delete", "r[1-2]", "--yes")
}
