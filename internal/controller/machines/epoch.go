package machines

import (
	"sync"
	"time"
)

// epochSlack is how far apart two controllers may start, and still count as equally old.
const epochSlack = 2 * time.Second

// An Epoch names a time in which at least one controller has always run. Each process begins its own, and adopts an
// older one from the heartbeats of others. So the name changes whenever all controllers were off, for however short a
// time, and no clocks are compared. It can change once more if one of them has been cut off since, and then meets the
// others. That causes only a needless pause. Its methods are safe for concurrent use.
type Epoch struct {
	now func() time.Time

	mu    sync.Mutex
	name  string
	began time.Time
}

// NewEpoch returns the epoch of a process that starts now. name is random.
func NewEpoch(name string, now func() time.Time) *Epoch {
	return &Epoch{now: now, name: name, began: now()}
}

// Name returns the name of the epoch.
func (e *Epoch) Name() string {
	name, _ := e.Read()
	return name
}

// Read returns what a heartbeat has of the epoch.
func (e *Epoch) Read() (name string, age time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.name, e.now().Sub(e.began)
}

// Merge takes note of what Read has returned on another controller.
func (e *Epoch) Merge(name string, age time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	older := age - e.now().Sub(e.began)
	if older > epochSlack || older > -epochSlack && name <= e.name {
		e.name, e.began = name, e.began.Add(-max(older, 0))
	}
}
