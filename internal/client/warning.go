package client

import (
	"context"
	"net/http"
)

// WarningHeader in an answer holds a warning for people about the request. An answer may have several.
const WarningHeader = "Samara-Warning"

type warningsKey struct{}

// WithWarnings returns a context for whose requests show gets each warning, from any goroutine.
func WithWarnings(ctx context.Context, show func(warning string)) context.Context {
	return context.WithValue(ctx, warningsKey{}, show)
}

func reportWarnings(ctx context.Context, h http.Header) {
	if show, ok := ctx.Value(warningsKey{}).(func(string)); ok {
		for _, warning := range h.Values(WarningHeader) {
			show(warning)
		}
	}
}
