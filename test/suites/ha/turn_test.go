//go:build system

package ha

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// awaitTurn waits until the machine has room for another cluster, and keeps that room until the test ends.
//
// A new cluster is idle while its controllers wait for their votes, so idle processors do not show that there is room.
// If too many clusters start then, they all get busy at once, and their leaders miss the lease of 350 ms. A turn is the
// name of an abstract socket: the processes of all tests share it, and it is free again when its holder dies.
func awaitTurn(t *testing.T) {
	t.Helper()
	for {
		for turn := range runtime.NumCPU() + 1 {
			held, err := new(net.ListenConfig).Listen(t.Context(), "unix", fmt.Sprint("@samara-ha-turn-", turn))
			if errors.Is(err, syscall.EADDRINUSE) {
				continue
			}
			must(t, err)
			t.Cleanup(func() { must(t, held.Close()) })
			return
		}
		must(t, retry.Sleep(t.Context(), 200*time.Millisecond))
	}
}
