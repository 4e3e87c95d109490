package observe

import (
	"testing"
	"time"
)

func TestTheNewestBootReplacesOlderOnes(t *testing.T) {
	noon := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	var here, there Enrollments
	share := func(from, to *Enrollments) {
		list, _ := from.Since(0)
		to.Merge(list)
	}
	first := Enrollment{"n1", "b1", here.Enroll("n1", "b1", noon)}
	if again := here.Enroll("n1", "b1", noon.Add(time.Hour)); !again.Equal(first.At) {
		t.Errorf("a repeated enrollment is at %s, want %s", again, first.At)
	}
	share(&here, &there)
	// The other controller's clock is behind.
	second := Enrollment{"n1", "b2", there.Enroll("n1", "b2", noon.Add(-time.Minute))}
	share(&there, &here)
	for name, e := range map[string]*Enrollments{"here": &here, "there": &there} {
		if e.Accept(first) || !e.Accept(second) {
			t.Errorf("%s: b1 is current %t, b2 %t; want b2 only", name, e.Accept(first), e.Accept(second))
		}
	}

	// A controller that restarts learns from the certificates that nodes show.
	var restarted Enrollments
	if !restarted.Accept(first) || !restarted.Accept(second) || restarted.Accept(first) {
		t.Error("after a restart, want b1 to be current until b2 is seen")
	}
	if list, last := here.Since(2); len(list) != 0 || last != 2 {
		t.Errorf("after change 2: %v and %d, want nothing new", list, last)
	}
}

func TestABootFollowsOneThatEnrolledWhileAClockWasAhead(t *testing.T) {
	noon := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	var ahead, other, restarted Enrollments
	first := Enrollment{"n1", "b1", ahead.Enroll("n1", "b1", noon.AddDate(0, 0, 100))}
	other.Merge([]Enrollment{first})
	list, _ := other.Since(0)
	restarted.Merge(list)
	second := Enrollment{"n1", "b2", restarted.Enroll("n1", "b2", noon)}
	if !other.Accept(second) || other.Accept(first) {
		t.Errorf("b1 is of %s and b2 of %s; want the other controller to accept b2 only", first.At, second.At)
	}
}

func TestEachEnrollmentIsSentOnceWithTheTimeOfItsCertificate(t *testing.T) {
	noon := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	var e Enrollments
	e.Enroll("n1", "b1", noon.Add(time.Microsecond))
	e.Enroll("n2", "b2", noon)
	e.Accept(Enrollment{"n1", "b1", noon.Add(time.Hour)})
	got, last := e.Since(1)
	if len(got) != 1 || got[0].Node != "n2" || last != 2 || !e.Last("n1").Equal(noon) || !e.Last("n3").IsZero() {
		t.Errorf("got %v up to change %d, and n1 at %s; want n2, and n1 at noon", got, last, e.Last("n1"))
	}
}
