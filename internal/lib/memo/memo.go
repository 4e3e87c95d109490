// Package memo caches the result of a computation until its input changes.
package memo

import "sync"

// Last caches the value of the most recent key. The zero value is an empty cache. It is safe for concurrent use.
//
// The key must identify all that the value depends on. A fleet.Revision identifies only the states of the replica:
// a dry run, State.At and State.For return different states whose revision a committed state may also have. So keep a
// Last beside the code that reads the replica, and never behind a function that is also called with those states.
type Last[K comparable, V any] struct {
	mu    sync.Mutex
	valid bool
	key   K
	value V
}

// Get returns the value for key. It calls compute unless the previous call had the same key, and concurrent calls wait
// for that result. Callers share the value and must not modify it.
func (l *Last[K, V]) Get(key K, compute func() V) V {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.valid || l.key != key {
		l.value = compute()
		l.key, l.valid = key, true
	}
	return l.value
}

// Has reports whether Get would return a cached value for key.
func (l *Last[K, V]) Has(key K) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.valid && l.key == key
}

// Get returns the value that a cache has for key, and first computes it if there is none.
func Get[K comparable, V any](cache map[K]V, key K, compute func() V) V {
	value, known := cache[key]
	if !known {
		value = compute()
		cache[key] = value
	}
	return value
}
