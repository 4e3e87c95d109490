package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestAStopWithoutAMajorityNamesTheCommandThatNeedsNone(t *testing.T) {
	for cause, want := range map[error]bool{
		fleet.ErrNotLeader: true, fleet.ErrUnavailable: true, fleet.ErrUncertain: true, fleet.ErrInvalid: false,
	} {
		err := withStopByPower(fmt.Errorf("%w: details", cause))
		if !errors.Is(err, cause) || strings.HasSuffix(err.Error(), "samara power soft @all --yes") != want {
			t.Errorf("got %q, want %q with the command: %t", err, cause, want)
		}
	}
}
