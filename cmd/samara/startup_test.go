package main

import (
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Scripts and shell completion start the program thousands of times. Its time follows its allocations, which do not
// depend on the machine. The limits leave room for growth; if one is reached, make something lazy (sync.OnceValue).

func TestStartAllocatesLittleAndCollectsNoGarbage(t *testing.T) {
	const limit = 52_000
	c := exec.CommandContext(t.Context(), "samara", "--help") // this test's program; see TestMain
	c.Env = append(os.Environ(), "GOGC=", "GOMEMLIMIT=", "GODEBUG=inittrace=1,gctrace=1")
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	total, largest := 0, ""
	for _, line := range regexp.MustCompile(`(?m)^init .* (\d+) allocs$`).FindAllStringSubmatch(string(out), -1) {
		n, _ := strconv.Atoi(line[1]) // it has only digits
		if total += n; n >= 500 {
			largest += "\n" + line[0]
		}
	}
	if total == 0 || total > limit {
		t.Errorf("the initialisation of packages allocates %d times, want 1 to %d:%s", total, limit, largest)
	}
	if collections := regexp.MustCompile(`(?m)^gc \d+ @.*`).FindAll(out, -1); collections != nil {
		t.Errorf("got the garbage collections %q, want none", collections)
	}
}

func TestBuildingTheCommandsAllocatesLittle(t *testing.T) {
	const limit = 19_000
	for _, line := range []string{"--help", "node set --help", "__complete no", "__complete node set n1 --arch a"} {
		got := testing.AllocsPerRun(1, func() {
			status := run(t.Context(), hostEnvironment(), strings.Fields(line), nil, io.Discard, io.Discard)
			if status != exitOK {
				t.Errorf("samara %s: exit status %d", line, status)
			}
		})
		if got > limit {
			t.Errorf("samara %s allocates %.0f times, want at most %d", line, got, limit)
		}
	}
}
