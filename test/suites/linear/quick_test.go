//go:build system && !long

package linear

import (
	"testing"
	"time"
)

func TestControllersAreOneRegister(t *testing.T) { runUnderFaults(t, 20*time.Second) }
