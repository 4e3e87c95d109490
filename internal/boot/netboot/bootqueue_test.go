package netboot

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func noSeeds() int { return 0 }

func TestRacksWithoutSeedsAreAdmittedFirstAndTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, admitted := newBootQueue(4), make(chan string, 8)
		for i := range byte(4) {
			q.admit(t.Context(), fleet.MAC{i}, "", noSeeds)
		}
		seeds := map[string]int{"a": 2}
		for name := range strings.FieldsSeq("a1 a2 b1 b2 b3 c1 c2") {
			go func() {
				for place := 1; place > 0; {
					place, _ = q.admit(t.Context(), fleet.MAC{name[0], name[1]}, name[:1], func() int { return seeds[name[:1]] })
				}
				admitted <- name
			}()
			synctest.Wait()
		}
		var got []string
		for done := (fleet.MAC{}); len(got) < 7; {
			time.Sleep(time.Second) // in which some ask again
			synctest.Wait()
			if len(admitted) > 0 {
				t.Fatalf("%s is admitted while all slots are taken", <-admitted)
			}
			q.release(done)
			name := <-admitted
			got, done = append(got, name), fleet.MAC{name[0], name[1]}
		}
		if want := "b1 c1 b2 c2 a1 b3 a2"; strings.Join(got, " ") != want {
			t.Errorf("admitted %s, want %s", got, want)
		}
	})
}

func TestMachinesThatAreGoneDoNotBlockTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBootQueue(1)
		ask := func(mac byte, want int) {
			t.Helper()
			if got, _ := q.admit(t.Context(), fleet.MAC{mac}, "", noSeeds); got != want {
				t.Fatalf("machine %d has place %d, want %d", mac, got, want)
			}
		}
		ask(1, 0)
		ask(2, 1)
		for range 3 { // a slow transfer keeps its slot
			q.extend(fleet.MAC{1})
			time.Sleep(progressInterval)
			ask(3, 2)
		}
		time.Sleep(slotTimeout)
		ask(3, 0)
		if time.Sleep(ticketTimeout); q.length() != 0 {
			t.Errorf("%d machines wait, want none", q.length())
		}
	})
}

func TestMachinesThatNeedTheAgentComeFirstAndHaveOnePlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBootQueue(1)
		for i, c := range []struct {
			mac      byte
			forAgent bool
			want     int
		}{
			{1, false, 0}, {2, false, 1}, {3, false, 2},
			{4, true, 1}, {3, true, 2}, {2, false, 3}, {4, true, 1},
			{4, false, 3}, {3, true, 1}, // 4 was reset
		} {
			var got int
			if q.extend(fleet.MAC{1}); c.forAgent {
				got, _ = q.admitForAgent(t.Context(), fleet.MAC{c.mac})
			} else {
				got, _ = q.admit(t.Context(), fleet.MAC{c.mac}, "", noSeeds)
			}
			if got != c.want {
				t.Fatalf("request %d, %+v: got place %d", i, c, got)
			}
		}
	})
}

// runStorm lets machines ask at once, and again after sleeping as iPXE does at the longest. Each keeps its slot for a
// time. It returns how long that took beyond what the slots need, and the requests for each machine.
func runStorm(t *testing.T, q *bootQueue, machines int, keep time.Duration) (lost time.Duration, requests float64) {
	var booting sync.WaitGroup
	var asked atomic.Int64
	began := time.Now()
	for i := range machines {
		booting.Go(func() {
			mac := fleet.MAC{byte(i >> 8), byte(i)}
			time.Sleep(time.Duration(i) * time.Microsecond) // so that the order is the same in each run
			for place, sleep := 1, 0; place > 0; asked.Add(1) {
				time.Sleep(2 * time.Duration(sleep) * time.Second)
				place, sleep = q.admit(t.Context(), mac, "", noSeeds)
			}
			time.Sleep(keep)
			q.release(mac)
		})
	}
	booting.Wait()
	return time.Since(began) - keep*time.Duration(machines/q.limit), float64(asked.Load()) / float64(machines)
}

func TestTheQueueKeepsItsSlotsBusyWithFewRequestsAtAnyRate(t *testing.T) {
	for keep, maxRequests := range map[time.Duration]float64{
		100 * time.Millisecond: 1,
		time.Second:            4,
		12 * time.Second:       10,
	} {
		synctest.Test(t, func(t *testing.T) {
			lost, requests := runStorm(t, newBootQueue(32), 320, keep)
			if lost > time.Second || requests > maxRequests {
				t.Errorf("with %s in a slot, %s were lost, and each machine asked %.1f times", keep, lost, requests)
			}
		})
	}
}

func TestSleepFollowsTheTimeInASlot(t *testing.T) {
	for _, c := range []struct {
		keep        time.Duration
		place, want int
	}{
		{12 * time.Second, 128, 0},
		{12 * time.Second, 200, 2},
		{12 * time.Second, 3000, maxQueueSleep},
		{time.Second, 3000, 7},
		{100 * time.Millisecond, maxWaitingCalls, 0},
		{100 * time.Millisecond, 3000, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			q := newBootQueue(128)
			for i := range byte(128) {
				q.admit(t.Context(), fleet.MAC{i}, "", noSeeds)
			}
			time.Sleep(c.keep)
			for i := range byte(128) {
				q.extend(fleet.MAC{i})
				q.release(fleet.MAC{i})
			}
			if got := q.sleep(c.place); got != c.want {
				t.Errorf("%+v: got a sleep of %d s", c, got)
			}
		})
	}
}

func TestAStormDoesNotInheritThePaceOfASlowOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBootQueue(32)
		runStorm(t, q, 64, 14*time.Second)
		if lost, _ := runStorm(t, q, 128, time.Second); lost > time.Second {
			t.Errorf("%s were lost", lost)
		}
	})
}

func TestOneCrawlingMachineDoesNotSetThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, mac := newBootQueue(128), fleet.MAC{1}
		q.admit(t.Context(), mac, "", noSeeds)
		for range time.Hour / (slotTimeout / 2) {
			time.Sleep(slotTimeout / 2)
			q.extend(mac)
		}
		q.release(mac)
		if got := q.sleep(300); got != 0 {
			t.Errorf("got a sleep of %d s near the front of the queue", got)
		}
	})
}
