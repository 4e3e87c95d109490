package gcdelay

import (
	"runtime"
	"runtime/metrics"
	"testing"
)

func percent() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func TestTheFirstCollectionRestoresTheUsualPace(t *testing.T) {
	End()
	usual := percent()
	t.Setenv("GOGC", "")
	defer begin()()
	if got := percent(); got != 600 {
		t.Fatalf("before a collection, GOGC is %d, want 600", got)
	}
	for range 1000 { // the cleanup runs in another goroutine
		if runtime.GC(); percent() == usual {
			return
		}
	}
	t.Errorf("after many collections, GOGC is %d, want %d", percent(), usual)
}

func TestTheUsersPaceIsKept(t *testing.T) {
	End()
	want := percent()
	t.Setenv("GOGC", "50")
	defer begin()()
	if got := percent(); got != want {
		t.Errorf("GOGC is %d, want %d", got, want)
	}
}
