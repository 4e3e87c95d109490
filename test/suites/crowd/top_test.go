//go:build system

package crowd_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// startTmux runs a shell command in a terminal of 80 by 24, and returns a function that runs commands of that tmux.
func startTmux(t *testing.T, command string) func(args ...string) string {
	dir, err := os.MkdirTemp("", "samara-tmux") // short enough for a socket
	check(t, err)
	tmux := func(args ...string) string {
		t.Helper()
		args = append([]string{"-u", "-f", os.DevNull, "-S", filepath.Join(dir, "socket")}, args...)
		out, err := exec.Command("tmux", args...).CombinedOutput()
		if err != nil {
			t.Fatalf("tmux %q: %v: %s (if it is missing: apt-get install tmux)", args, err, out)
		}
		return string(out)
	}
	tmux("new-session", "-d", "-x", "80", "-y", "24", "sh", "-c", command)
	t.Cleanup(func() {
		tmux("kill-server")
		check(t, os.RemoveAll(dir))
	})
	return tmux
}

// widest returns the columns of the widest line.
func widest(text string) (columns int) {
	for line := range strings.SplitSeq(text, "\n") {
		columns = max(columns, utf8.RuneCountInString(line)+strings.Count(line, "障"))
	}
	return columns
}

func TestTopStaysWhole(t *testing.T) { watchTop(t, 60) }

// watchTop looks at samara top while nodes boot, and in terminals of several sizes. One node in five is quarantined,
// for one of twelve reasons that are wider than the terminal.
func watchTop(t *testing.T, nodes int) {
	cluster := newCluster(t, 1)
	health := func(node int, _ fleet.ImageRef) string {
		if node%5 != 4 {
			return ""
		}
		return fmt.Sprintf("check %c: \x1b[2J障障障 %s", 'a'+node/5%12, strings.Repeat("long ", 30))
	}
	c, err := crowd.Open(t.Context(), cluster, crowd.Config{Nodes: nodes, Image: "lab", Health: health})
	check(t, err)
	head := cluster.Controllers[0]
	tmux := startTmux(t, fmt.Sprintf("trap : INT; echo before; '%s' --socket '%s' top; cat", head.Binary, head.Socket))

	heading := regexp.MustCompile(`(?m)^lab  1/1 `)
	waitFor := func(pattern string, columns int) { // of the widest line; 0 is any
		t.Helper()
		wanted := regexp.MustCompile(pattern)
		check(t, lab.PollProgress(t.Context(), time.Second/4, func(context.Context) (bool, int, string) {
			shown := tmux("capture-pane", "-p", "-S", "-") // with the lines that have scrolled away
			if len(heading.FindAllString(shown, -1)) > 1 {
				t.Fatalf("an old heading is left:\n%s", shown)
			}
			boots := 0
			for _, n := range c.Nodes {
				boots += n.Status().Boots
			}
			return wanted.MatchString(shown) && (columns == 0 || widest(shown) == columns), boots, shown
		}))
	}
	waitFor(fmt.Sprintf(`\Alab .*\n+unseen +%d `, nodes), 0)
	var running sync.WaitGroup
	running.Go(func() { c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	states := fmt.Sprintf(`\Alab .*\n+ready +%d .*\nquarantined +%d .*\n+problem: `, nodes/5*4, nodes/5)
	for _, size := range [][2]int{{80, 24}, {50, 8}, {120, 40}, {80, 24}} {
		tmux("resize-window", "-x", fmt.Sprint(size[0]), "-y", fmt.Sprint(size[1]))
		waitFor(states, size[0])
		if size[1] < 10 {
			waitFor(`\nnot shown: \d+ lines of problems.*\n\z`, size[0])
		}
		if joined := tmux("capture-pane", "-p", "-J"); strings.Count(joined, "\n") != size[1] {
			t.Errorf("lines wrap at %v:\n%s", size, joined)
		}
	}
	t.Log(tmux("capture-pane", "-p"))
	tmux("send-keys", "C-c")
	waitFor(`(?s)\Abefore\n.*samara: interrupted\n`, 0)
	if got := tmux("display-message", "-p", "#{alternate_on} #{wrap_flag} #{cursor_flag}"); got != "0 1 1\n" {
		t.Errorf("alternate screen, wrapping and cursor afterwards: %q, want 0 1 1", got)
	}
}
