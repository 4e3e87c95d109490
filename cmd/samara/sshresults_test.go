package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// printedResults returns what samara ssh prints of the results of n1, n2 and so on.
func printedResults(t *testing.T, format string, terminal bool, results ...sshResult) string {
	t.Helper()
	var all sshResults
	for i, r := range results {
		all.add(fmt.Sprint("n", i+1), r)
	}
	got, err := printed(func(a *app, cmd *cobra.Command) error {
		a.output, a.isTerminal = format, func(any) bool { return terminal }
		return (&sshCommand{app: a}).printResults(cmd, all.sorted())
	})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestAlikeOutputIsFolded(t *testing.T) {
	results := []sshResult{{Output: "up\n"}, {Error: "exit status 1"}, {Output: "up\n"}, {Output: "\x1b[2Jdown\nnow"}}
	want := "n[1,3]:\n  up\nn4:\n  \x1b[2Jdown\n  now\nn2: exit status 1\n"
	if got := printedResults(t, "table", false, results...); got != want {
		t.Errorf("in a pipe: got %q, want %q", got, want)
	}
	if got := printedResults(t, "table", true, results...); got != strings.ReplaceAll(want, "\x1b", "\ufffd") {
		t.Errorf("on a terminal: got %q", got)
	}
	var groups []sshGroup
	err := json.Unmarshal([]byte(printedResults(t, "json", false, results...)), &groups)
	if err != nil || len(groups) != 3 || len(groups[0].Nodes) != 2 || groups[1].sshResult != results[3] {
		t.Errorf("as JSON: got %+v, %v", groups, err)
	}
}

func TestOutputOfNodesIsBounded(t *testing.T) {
	var b limitedBuffer
	much := struct{ io.Reader }{strings.NewReader(strings.Repeat("x", 3*maxOutput))} // as a pipe, it has no WriteTo
	if _, err := io.Copy(&b, much); err != nil || len(b.kept) != maxOutput || !b.cut {
		t.Fatalf("kept %d bytes, cut %t, %v", len(b.kept), b.cut, err)
	}
	all := sshResults{size: maxOutputs - maxOutput}
	for i, first := range []string{"a", "a", "b"} {
		all.add(fmt.Sprint("n", i+1), sshResult{Output: first + string(b.kept[1:])})
	}
	got := all.sorted()
	if len(got) != 2 || got[0].Truncated || !strings.HasSuffix(got[1].text(), "(truncated) after 1024 bytes\n") {
		t.Errorf("got %d groups, want a whole one and a truncated one", len(got))
	}
}

func TestFailuresOfSSHLackTheAddress(t *testing.T) {
	for message, want := range map[string]string{
		"ssh: connect to host 10.1.0.7 port 22: No route to host\r\n": "No route to host",
		"root@10.1.0.7: Permission denied (publickey).\r\n":           "Permission denied (publickey)",
		"Timeout, server 10.1.0.7 not responding.\r\n":                "server not responding",
		"Connection closed by 10.1.0.7 port 22\r\n":                   "Connection closed",
	} {
		rest, got := sshFailure("at 10.1.0.7\n"+message, "n7", netip.MustParseAddr("10.1.0.7"))
		if rest != "at 10.1.0.7\n" || got != "ssh failed: "+want {
			t.Errorf("%q: got %q and %q, want %q", message, rest, got, want)
		}
	}
}

func TestOnlyTheHostKeyOfTheNodeIsBlamed(t *testing.T) {
	const end = " and you have requested strict checking.\r\nHost key verification failed.\r\n"
	for output, blamed := range map[string]bool{
		"@@@\r\nHost key for n1 has changed" + end:       true,
		"No ED25519 host key is known for n1" + end:      true,
		"n1\nNo ED25519 host key is known for n10" + end: false,
		"n1\nHost key verification failed.\r\n":          false,
	} {
		rest, failure := sshFailure(output, "n1", netip.MustParseAddr("10.1.0.7"))
		if strings.Contains(failure, "reboot") != blamed || !blamed && rest != output {
			t.Errorf("%q: got %q and %q", output, rest, failure)
		}
	}
}
