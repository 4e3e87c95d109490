// Package gcdelay puts off the first garbage collection of a program that imports it until the heap has about 20 MB.
// Most commands end before that. By default they would collect four times while they start, for a third of their time.
//
// The package acts when it is initialised, because main begins after two of those collections. It must import next to
// nothing, so that it is initialised early. It does nothing if GOGC is set.
package gcdelay

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

var end = begin()

func begin() func() {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	usual := debug.SetGCPercent(600) // the first goal is this share of 4 MB
	end := sync.OnceFunc(func() { debug.SetGCPercent(usual) })
	runtime.AddCleanup(new(*byte), func(struct{}) { end() }, struct{}{}) // it runs after the first collection
	return end
}

// End restores the usual pace of collections now. Code that changes the pace must call it first.
func End() { end() }
