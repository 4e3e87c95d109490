package simulate

// wake adds a half-edge to its sender's ring. The caller then calls serve.
func (w *swarm) wake(h int32) {
	l := &w.links[h]
	if l.peer < 0 || l.state != idle {
		return
	}
	q := &w.nodes[h/maxLinks]
	l.state = ready
	q.ring[(q.ringHead+q.ringLen)%maxLinks] = uint8(h % maxLinks)
	q.ringLen++
}

// serve sends a fragment to the first peer in q's ring that wants one, if q's uplink is free.
func (w *swarm) serve(q int32) {
	n := &w.nodes[q]
	if n.mode != fetching && n.mode != complete {
		return
	}
	for !n.sending && n.ringLen > 0 {
		h := q*maxLinks + int32(n.ring[n.ringHead])
		n.ringHead = (n.ringHead + 1) % maxLinks
		n.ringLen--
		l := &w.links[h]
		l.state = idle
		if w.nodes[l.peer].mode != fetching {
			continue
		}
		pipe := &w.pipelines[h]
		w.request(l.peer, q, pipe)
		if len(pipe.ahead) > 0 {
			w.send(q, h, pipe.next(w.now))
		}
	}
}

// request fills the pipeline from q to p with what it carries in queueTime, and with one fragment at least. A duplicate
// is requested only if it is sent at once.
func (w *swarm) request(p, q int32, pipe *pipeline) {
	for n := int64(len(pipe.ahead)); n < maxAhead; n++ {
		if n > 0 && (pipe.gap == 0 || (n+1)*pipe.gap > int64(queueTime) || w.nodes[p].wants == 0) {
			return
		}
		piece, part, ok := w.choose(p, q)
		if !ok {
			return
		}
		pipe.ahead = append(pipe.ahead, fragment{piece, part})
	}
}

// next removes the oldest request, which is served now.
func (p *pipeline) next(now int64) fragment {
	switch gap := now - p.last; {
	case p.gap > 0:
		p.gap += (gap - p.gap) / 4
	case p.last > 0:
		p.gap = gap
	}
	p.last = now
	f := p.ahead[0]
	p.ahead = p.ahead[:copy(p.ahead, p.ahead[1:])]
	return f
}

// download passes n bytes of one connection through node p's downlink and cores, and returns when they have passed.
func (w *swarm) download(p int32, n int64) int64 {
	connection := newLine(w.Costs.Connection, 0)
	return max(w.down[p].take(w.now, n), w.receiving[p].take(w.now, n), connection.take(w.now, n))
}

// send sends a fragment from q.
func (w *swarm) send(q, h int32, f fragment) {
	l := &w.links[h]
	p := l.peer
	_, length := w.part(f.piece, f.part)
	left := w.up[q].take(w.now, length)
	ends := max(left, w.sending[q].take(w.now, length), w.download(p, length))
	if from, to := w.nodes[q].rack, w.nodes[p].rack; from != to {
		w.crossed += length
		ends = max(ends, w.rackUp[from].take(w.now, length), w.rackDown[to].take(w.now, length))
	}
	l.state, l.piece, l.part, l.ends = busy, f.piece, f.part, ends
	w.nodes[q].sending = true
	w.sent += length
	if left == ends {
		w.post(event{at: ends, kind: evDone, a: h, b: 1, gen: l.gen})
		return
	}
	w.post(event{at: left, kind: evFree, a: q})
	w.post(event{at: ends, kind: evDone, a: h, gen: l.gen})
}

// done delivers the fragment on half-edge h.
func (w *swarm) done(e event) {
	h := e.a
	q, l := h/maxLinks, &w.links[h]
	if e.b == 1 {
		w.nodes[q].sending = false
	}
	if l.gen == e.gen && l.state == busy && w.alive(q) && w.alive(l.peer) {
		l.state = idle
		w.receive(l.peer, l.piece, l.part)
		w.wake(h)
	}
	w.serve(q)
}

func (w *swarm) alive(n int32) bool {
	m := w.nodes[n].mode
	return m == fetching || m == complete
}

// receive adds a fragment to node p, unless it is a duplicate.
func (w *swarm) receive(p, piece int32, part uint8) {
	n := &w.nodes[p]
	for i := range n.partials {
		t := &n.partials[i]
		if t.piece != piece {
			continue
		}
		if t.got&(1<<part) != 0 {
			break
		}
		t.got |= 1 << part
		if t.got == t.all {
			last := len(n.partials) - 1
			n.partials[i] = n.partials[last]
			n.partials = n.partials[:last]
			verify := int64(float64(w.length(piece)) * w.Costs.Download)
			w.post(event{at: w.now + 3*delay + verify, kind: evHave, a: p, b: piece})
		}
		if n.wants == 0 && n.mode == fetching {
			w.nudgeLater(p)
		}
		return
	}
}

// release makes p request a fragment again, because its sender will not send it.
func (w *swarm) release(p, piece int32, part uint8) {
	n := &w.nodes[p]
	if n.mode != fetching {
		return
	}
	bit := uint8(1) << part
	for i := range n.partials {
		t := &n.partials[i]
		if t.piece != piece || t.got&bit != 0 {
			continue
		}
		if t.twice&bit != 0 {
			t.twice &^= bit
			return
		}
		t.taken &^= bit
		w.setWant(p, piece, true)
		w.askAll(p, piece)
		w.askAgain(p, piece)
		return
	}
}

// askAll makes every neighbour that has a piece send to p.
func (w *swarm) askAll(p, piece int32) {
	for s := range int32(maxLinks) {
		if l := w.links[p*maxLinks+s]; l.peer >= 0 && w.has(l.peer, piece) {
			w.wake(l.peer*maxLinks + int32(l.back))
			w.serve(l.peer)
		}
	}
}

// nudgeLater schedules a check of p's last fragments, whose senders may be slow.
func (w *swarm) nudgeLater(p int32) {
	if n := &w.nodes[p]; !n.nudged {
		n.nudged = true
		w.post(event{at: w.now + 200*delay, kind: evNudge, a: p})
	}
}

func (w *swarm) nudge(p int32) {
	n := &w.nodes[p]
	n.nudged = false
	if n.mode != fetching || n.wants > 0 {
		return
	}
	for i := 0; i < len(n.partials); i++ { // which askAll does not change: it only requests duplicates
		w.askAll(p, n.partials[i].piece)
	}
	w.nudgeLater(p)
}

// announce announces a verified piece of p to its peers.
func (w *swarm) announce(p, piece int32) {
	n := &w.nodes[p]
	if n.mode != fetching {
		return
	}
	w.have[int(p)*w.words+int(piece>>6)] |= 1 << (piece & 63)
	n.haves++
	w.progressed = w.now
	if n.haves == 1 {
		w.askIn(p, firstPieceReport)
	}
	for s := range int32(maxLinks) {
		l := &w.links[p*maxLinks+s]
		if l.peer < 0 {
			continue
		}
		w.avail[int(l.peer)*w.pieces+int(piece)]++
		if l.state == idle && w.wanted(l.peer, piece) {
			w.wake(p*maxLinks + s)
		}
	}
	w.announceToControllers(p, piece)
	if int(n.haves) == w.pieces {
		w.finish(p)
	}
	w.serve(p)
}

// finish completes p, and closes its connections to complete nodes.
func (w *swarm) finish(p int32) {
	n := &w.nodes[p]
	n.mode = complete
	w.lastCompleted = w.now - 2*delay // the delays of the announcement do not count
	n.partials = nil
	w.waiting--
	w.report(p)
	for s := range int32(maxLinks) {
		if l := w.links[p*maxLinks+s]; l.peer >= 0 && w.nodes[l.peer].mode == complete {
			w.disconnect(p*maxLinks + s)
		}
	}
}

// stuck delays all fragments from and to n forever.
func (w *swarm) stuck(n int32) {
	for s := range int32(maxLinks) {
		l := &w.links[n*maxLinks+s]
		if l.peer < 0 {
			continue
		}
		l.ends = never
		w.links[l.peer*maxLinks+int32(l.back)].ends = never
	}
}
