package hwfault

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file judges InfiniBand and RoCE ports by their readings.

const (
	maxFlaps = 3 // within linkWindow
	// maxLinkErrors is the limit of each counter within linkWindow. It is NVSentinel's for symbol errors.
	maxLinkErrors = 120
	linkWindow    = time.Hour
)

// errorCounters count damage on the wire. Congestion and programs cannot raise them. The last one is that of Ethernet.
var errorCounters = [...]string{"symbol_error", "port_rcv_errors", "link_error_recovery", "rx_crc_errors"}

// A link is what is known of a port that has been active.
type link struct {
	gbit   int   // the highest rate that it has had
	last   *Port // nil if the last reading did not have the port
	wasBad bool  // it was down or slow then
	counts
}

// counts is what has lately happened to a link.
type counts struct {
	flaps  window
	errors [len(errorCounters)]window
}

// A window counts what happens for some time from the first occurrence on.
type window struct {
	began time.Time
	count int
}

// add counts n more, and returns the sum.
func (w *window) add(n int, now time.Time, length time.Duration) int {
	if w.count == 0 || now.Sub(w.began) > length {
		*w = window{began: now}
	}
	w.count += n
	return w.count
}

// SetPorts takes a reading of all ports. A port is down or slow if two readings in a row show that. One that is missing
// has lost only its driver, unless SetBus finds otherwise.
func (w *Watch) SetPorts(ports []Port) {
	w.mu.Lock()
	defer w.mu.Unlock()
	read := map[partKey]bool{}
	for _, p := range ports {
		key := partKey{p.Slot, p.Number}
		if w.links[key] == nil && p.isActive() && len(w.links) < maxErrors {
			w.links[key] = &link{}
		}
		if l := w.links[key]; l != nil {
			read[key] = true
			w.judge(l, p)
		}
	}
	for key, l := range w.links {
		if !read[key] {
			*l = link{gbit: l.gbit}
		}
	}
	w.remove(func(e *entry) bool {
		isPast := e.Hardware.Code == codeLinkFlapping || e.Hardware.Code == codeLinkErrors
		isOver := isPast && !e.isStored && w.now().Sub(e.last) > LinkMemory
		if l := w.links[e.key()]; isOver && l != nil {
			l.counts = counts{}
		}
		return isOver
	})
}

// judge compares a reading with the earlier ones of its port.
func (w *Watch) judge(l *link, p Port) {
	l.gbit = max(l.gbit, p.Gbit)
	raise := func(code, format string, args ...any) {
		f := w.known.identify(place{address: p.Slot})
		f.Name = fmt.Sprintf("%s port %d", p.Device, p.Number)
		f.Hardware.Slot, f.Hardware.Port, f.Hardware.Gbit = p.Slot, p.Number, l.gbit
		w.add(f, event{code: code, count: 1, line: fmt.Sprintf(format, args...)})
	}
	end := func(codes ...string) {
		w.remove(func(e *entry) bool {
			return e.key() == partKey{p.Slot, p.Number} && slices.Contains(codes, e.Hardware.Code)
		})
	}
	isSlow := p.Gbit > 0 && p.Gbit < l.gbit
	switch {
	case !p.isActive() && l.wasBad:
		raise(codeLinkDown, "state: %s", p.State)
	case isSlow && l.wasBad:
		raise(codeLinkSlow, "rate: %s, and before %d Gb/sec", p.Rate, l.gbit)
		end(codeLinkDown)
	case p.isActive() && !isSlow:
		end(codeLinkDown, codeLinkSlow)
	}
	last := l.last
	l.last, l.wasBad = &p, !p.isActive() || isSlow
	if last == nil {
		return
	}
	downs := 0
	if last.Downs >= 0 {
		downs = max(p.Downs-last.Downs, 0) // counters can be reset, and stop at their maximum
	}
	if last.isActive() && !p.isActive() {
		downs = max(downs, 1)
	}
	if downs > 0 {
		if n := l.flaps.add(downs, w.now(), linkWindow); n >= maxFlaps {
			raise(codeLinkFlapping, "links lost within an hour: %d", n)
		}
		return // a link that goes down counts errors too
	}
	for i, name := range errorCounters {
		before, known := last.Errors[name]
		if !known || p.Errors[name] <= before {
			continue
		}
		if n := l.errors[i].add(p.Errors[name]-before, w.now(), linkWindow); n > maxLinkErrors {
			raise(codeLinkErrors, "%s: %d more within an hour", name, n)
		}
	}
}

// Links returns the network devices of the ports in use, each with the rate that its port has had in Gbit/s. The loss
// of their carrier is a fault of the port, and must not count as another one. It returns none while faults of hardware
// are only reported, and none whose fault the leader has stored.
func (w *Watch) Links() map[string]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	rates := map[string]int{}
	for key, l := range w.links {
		isStored := slices.ContainsFunc(w.errors, func(e *entry) bool { return e.key() == key && e.isStored })
		if l.last == nil || isStored || !w.order.Enforced || !w.classOf(fleet.HardwareError{Code: codeLinkDown}).IsFault() {
			continue
		}
		for _, name := range l.last.Interfaces {
			rates[name] = l.gbit
		}
	}
	return rates
}
