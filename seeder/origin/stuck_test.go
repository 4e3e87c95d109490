package origin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// The swarm of these tests. Each peer is assigned one piece at a time, and the first one is the piece of its number.
const (
	swarmPeers  = 16
	swarmPieces = 32
)

// A fastSwarm is an origin whose peers pass each piece on in the time hop, except the failed ones.
type fastSwarm struct {
	*Origin
	t      *testing.T
	hop    time.Duration
	failed []Peer
	fail   func(s *fastSwarm, p Peer, piece int) // what a failed peer does with a piece that it is shown
	shown  []Action                              // to sound peers, in order
}

func (s *fastSwarm) start() *fastSwarm {
	s.Origin = open(s.t, even(swarmPieces, 64*kib))
	for p := range Peer(swarmPeers) {
		join(s.Origin, 0, p)
	}
	s.spreadShown()
	s.shown = nil
	return s
}

// spreadShown has the peers download and exchange all that they are shown.
func (s *fastSwarm) spreadShown() {
	for {
		var fetched []int
		for _, a := range s.Do(nil) {
			switch {
			case a.Kind != Advertise:
			case slices.Contains(s.failed, a.Peer):
				s.fail(s, a.Peer, a.Block.Piece)
			default:
				fetch(s.t, s.Origin, s.now, a.Peer, a.Block.Piece)
				s.shown, fetched = append(s.shown, a), append(fetched, a.Block.Piece)
			}
		}
		if len(fetched) == 0 {
			return
		}
		later := s.now + s.hop
		for p := range Peer(swarmPeers) {
			if !slices.Contains(s.failed, p) {
				has(s.t, s.Origin, later, p, fetched...)
			}
		}
	}
}

// runUntil lets time pass, and returns the pieces that sound peers were shown meanwhile.
func (s *fastSwarm) runUntil(end time.Duration) string {
	for at, ok := s.Wake(); ok && at <= end; at, ok = s.Wake() {
		s.Tick(at)
		s.spreadShown()
	}
	audit(s.t, s.Origin)
	var pieces []string
	for _, a := range s.shown {
		pieces = append(pieces, fmt.Sprint(a.Block.Piece))
	}
	return strings.Join(pieces, " ")
}

func ignoresPiece(*fastSwarm, Peer, int) {}

func TestAStuckPieceIsRepeatedAfterASecond(t *testing.T) {
	for name, fail := range map[string]func(s *fastSwarm, p Peer, piece int){
		"its peer dies before it requests the piece": ignoresPiece,
		"its peer dies while it is sent the piece": func(s *fastSwarm, p Peer, piece int) {
			ask(s.t, s.Origin, s.now, p, piece)
		},
		"its peer has the piece, and cannot pass it on": func(s *fastSwarm, p Peer, piece int) {
			if piece == int(p) {
				fetch(s.t, s.Origin, s.now, p, piece)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := (&fastSwarm{t: t, hop: 10 * time.Millisecond, failed: []Peer{3, 5}, fail: fail}).start()
			if got := s.runUntil(900 * time.Millisecond); got != "" {
				t.Errorf("pieces %q were repeated within a second", got)
			}
			if got := s.runUntil(2 * time.Second); !strings.HasPrefix(got, "3 5") {
				t.Errorf("repeated pieces %q, want 3 and 5 first", got)
			}
			if sent := s.Stats().Copies; sent[0]+sent[1] > 0 {
				t.Errorf("pieces by their number of copies: %v; want none that has not spread", sent)
			}
		})
	}
}

func TestTheWaitForAStuckPieceFollowsTheSwarm(t *testing.T) {
	s := (&fastSwarm{t: t, hop: time.Second, failed: []Peer{3}, fail: ignoresPiece}).start()
	if got := s.runUntil(3900 * time.Millisecond); got != "" {
		t.Errorf("pieces %q were repeated before four hops had passed", got)
	}
	if got := s.runUntil(4 * time.Second); got != "3" {
		t.Errorf("repeated pieces %q, want 3", got)
	}
}

func TestNewcomersPutAStuckPieceOffForFourWaitsAtMost(t *testing.T) {
	s := (&fastSwarm{t: t, hop: 10 * time.Millisecond, failed: []Peer{3}, fail: ignoresPiece}).start()
	for at := time.Second / 2; at < 4*time.Second; at += time.Second / 2 {
		newcomer := swarmPeers + Peer(at/time.Millisecond)
		s.Join(at, newcomer, "")
		s.Leave(at, newcomer)
		if got := s.runUntil(at); got != "" {
			t.Fatalf("at %s pieces %q were repeated", at, got)
		}
	}
	if got := s.runUntil(4 * time.Second); got != "3" {
		t.Errorf("repeated pieces %q, want 3", got)
	}
}

func TestNoPieceIsStuckWhileManyAreRare(t *testing.T) {
	keepsPiece := func(s *fastSwarm, p Peer, piece int) { fetch(s.t, s.Origin, s.now, p, piece) }
	s := (&fastSwarm{t: t, hop: 10 * time.Millisecond, failed: []Peer{0, 1, 2, 3, 4}, fail: keepsPiece}).start()
	if got := s.runUntil(9 * time.Second); got != "" {
		t.Errorf("pieces %q were repeated, although a third of all have not spread", got)
	}
}

func TestAQuarterOfThePiecesIsRepeatedAtMost(t *testing.T) {
	s := (&fastSwarm{t: t, hop: 10 * time.Millisecond, failed: []Peer{1, 2, 3, 4, 5, 6}, fail: ignoresPiece}).start()
	idle(s.Origin, s.now, 9*time.Second) // the peers that get the stuck pieces have failed too
	if got := s.Stats().Repeated; got != swarmPieces/4 {
		t.Errorf("%d pieces were repeated, want %d", got, swarmPieces/4)
	}
}

func TestAPieceThatWaitsForTheOriginIsNotStuck(t *testing.T) {
	waits := func(s *fastSwarm, p Peer, piece int) { ask(s.t, s.Origin, s.now, p, piece) }
	s := (&fastSwarm{t: t, hop: 10 * time.Millisecond, failed: []Peer{3}, fail: waits}).start()
	for at := 500 * time.Millisecond; at < 9*time.Second; at += 500 * time.Millisecond {
		s.Sent(at, 0, Block{Piece: 0, Length: 1}) // a limit lets the origin send only this
		if got := s.runUntil(at); got != "" {
			t.Fatalf("at %s pieces %q were repeated", at, got)
		}
	}
}
