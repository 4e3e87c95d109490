package replication

import (
	"testing"
	"testing/synctest"
)

func TestTheTurnIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newPins()
		done, err := k.lockWriting(t.Context())
		must(t, err)
		got := make(chan func())
		go func() {
			next, _ := k.lockWriting(t.Context())
			got <- next
		}()
		synctest.Wait()
		select {
		case <-got:
			t.Error("two had the turn")
		default:
		}
		done()
		done()
		(<-got)()
	})
}
