package origin

import (
	"cmp"
	"slices"
	"time"
)

// When a piece is stuck. See the package comment.
const (
	minStuckTime = time.Second // TCP may need most of that to recover from two lost packets in a row
	minSpreads   = 4           // times to a second copy, before their median counts
	stuckShare   = 4           // stuck pieces are at most one in so many
)

// stuckTime returns how long a rare piece may take to get another copy while the others spread. It is at most R.
func (o *Origin) stuckTime() time.Duration {
	if len(o.spreads.ring) < minSpreads {
		return o.starvationTime()
	}
	return min(max(minStuckTime, slowFactor*o.spreads.median()), o.starvationTime())
}

// repeatStuck advertises stuck pieces to other peers, as far as the budget allows.
func (o *Origin) repeatStuck() {
	o.excuseWaiting()
	stuck := o.stuckPieces()
	if len(stuck) == 0 {
		return
	}
	takers := o.takersOf(stuck)
	budget := (o.conf.Pieces/max(1, o.origins) + stuckShare - 1) / stuckShare
	for _, i := range stuck {
		takers = slices.DeleteFunc(takers, func(p *peer) bool { return !o.hasRoom(p) })
		if len(takers) == 0 || o.unstuck >= budget {
			return
		}
		o.unstuck++
		o.advertise(takers[0], i)
		takers = append(takers[1:], takers[0])
	}
}

// stuckPieces returns the rare pieces that do not spread, unless too many pieces are still rare.
func (o *Origin) stuckPieces() (stuck []int) {
	wait, advertised, rare := o.stuckTime(), 0, 0
	for i := range o.pieces {
		c := &o.pieces[i]
		if c.advertised == never || c.withdrawn || o.fresh.has(i) {
			continue
		}
		advertised++
		if 2*int(c.copies) <= len(o.order) {
			rare++
			if o.now >= min(max(c.lastSpread, o.lastJoin)+wait, c.lastSpread+slowFactor*wait) { // as in allowRepeats
				stuck = append(stuck, i)
			}
		}
	}
	if wait >= o.starvationTime() || stuckShare*rare > advertised {
		return nil
	}
	return stuck
}

// excuseWaiting keeps the time in which a peer waits for this origin from counting against its pieces. A peer whose
// turn it is waits only while others are sent blocks, and only until its delivery has lagged once.
func (o *Origin) excuseWaiting() {
	for _, p := range o.order {
		until := o.now
		if d := p.delivery; d != nil {
			d.lagged = d.lagged || o.lags(d)
			until = max(d.begun, o.busyAt)
		}
		if len(p.queue) == 0 || p.delivery != nil && p.delivery.lagged {
			continue
		}
		for _, r := range p.pending {
			c := &o.pieces[r.piece]
			c.lastSpread = max(c.lastSpread, until)
		}
	}
}

// takersOf returns the peers that get stuck pieces. None of them has or downloads one. They are among the half with the
// most pieces, since a peer that is slow or has died is behind the others. And they are idle: a peer that still gets
// other pieces may not have asked for these yet.
func (o *Origin) takersOf(stuck []int) (takers []*peer) {
	for _, p := range o.order {
		holds := func(i int) bool { return p.have.has(i) || p.assignment(i) != nil }
		if p.penalties == 0 && p.complete == never && !slices.ContainsFunc(stuck, holds) {
			takers = append(takers, p)
		}
	}
	slices.SortStableFunc(takers, func(a, b *peer) int { return cmp.Compare(b.have.n, a.have.n) })
	busy := func(p *peer) bool { return o.now-p.lastGain < o.stuckTime()/2 }
	return slices.DeleteFunc(takers[:(len(takers)+1)/2], busy)
}
