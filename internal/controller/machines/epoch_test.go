package machines

import (
	"testing"
	"time"
)

func TestControllersAgreeOnTheOldestEpoch(t *testing.T) {
	for name, c := range map[string]struct {
		apart time.Duration // between the starts of "b" and of "a"
		want  string
	}{
		"one has run for longer": {time.Minute, "b"},
		"both start together":    {epochSlack / 2, "a"},
	} {
		now := time.Now()
		clock := func() time.Time { return now }
		first := NewEpoch("b", clock)
		now = now.Add(c.apart)
		second := NewEpoch("a", clock)
		for range 2 {
			first.Merge(second.Read())
			second.Merge(first.Read())
		}
		if first.Name() != c.want || second.Name() != c.want {
			t.Errorf("%s: they have %s and %s, want %s", name, first.Name(), second.Name(), c.want)
		}
	}
}

func TestEpochOutlastsRestartsOfOneControllerAfterTheOther(t *testing.T) {
	now := time.Now()
	clock := func() time.Time { return now }
	running := NewEpoch("z", clock)
	for _, name := range []string{"c", "b", "a"} {
		now = now.Add(time.Minute)
		restarted := NewEpoch(name, clock)
		running.Merge(restarted.Read())
		restarted.Merge(running.Read())
		running = restarted
	}
	if name, age := running.Read(); name != "z" || age != 3*time.Minute {
		t.Errorf("the epoch is %s and %s old, want z and 3m", name, age)
	}
}
