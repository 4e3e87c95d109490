//go:build system && long

package linear

import (
	"testing"
	"time"
)

func TestControllersAreOneRegister(t *testing.T) { runUnderFaults(t, 2*time.Minute) }
