package bootagent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/fleet"
)

// TestMain lets the test binary be PID 1, its agent and an image's init as well, in the namespaces that tests make.
func TestMain(m *testing.M) {
	if role := roleOf(os.Args[0]); role != nil {
		os.Exit(role())
	}
	goleak.VerifyTestMain(m)
}

func quietLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func testAgent(log *slog.Logger, dir string) *agent { return newAgent(log, dir, stage1.NewRoot) }

// applyResponse applies the response to an empty report.
func (a *agent) applyResponse(ctx context.Context, r fleet.ReportResponse) {
	a.apply(ctx, fleet.Report{}, r)
}

// reportOf returns what one feature adds to a report.
func reportOf(addTo func(*fleet.Report)) (r fleet.Report) {
	addTo(&r)
	return r
}
