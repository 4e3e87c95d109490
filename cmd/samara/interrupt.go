package main

import "context"

// interruptible returns the result of work that takes no context, such as reading and parsing a large file. If ctx ends
// first, it returns at once, and the work ends with the process. So the work must leave nothing to clean up.
func interruptible[T any](ctx context.Context, work func() (T, error)) (T, error) {
	type outcome struct {
		value T
		err   error
	}
	done := make(chan outcome, 1)
	go func() {
		value, err := work()
		done <- outcome{value, err}
	}()
	select {
	case o := <-done:
		return o.value, o.err
	case <-ctx.Done():
		var zero T
		return zero, ctx.Err()
	}
}
