package netboot

import (
	"strings"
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
