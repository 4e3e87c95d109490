//go:build system

package ha

import (
	"flag"
	"fmt"
	"os"
	"testing"
)

// TestMain leaves it to awaitTurn how many tests run side by side.
func TestMain(m *testing.M) {
	if line := os.Getenv(agentMode); line != "" {
		if err := runAgent(line); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if err := flag.Set("test.parallel", "8"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	os.Exit(m.Run())
}
