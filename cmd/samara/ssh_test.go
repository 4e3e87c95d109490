package main

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func TestHostsFileKeepsOtherLines(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etc", "hosts")
	write := func(lines string) string {
		t.Helper()
		if err := writeBlock(file, lines); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	if got := write("10.1.0.1 n1\n"); got != blockStart+"10.1.0.1 n1\n"+blockEnd {
		t.Errorf("a new file: %q", got)
	}
	if err := os.WriteFile(file, []byte("127.0.0.1 localhost"), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(file, 0o640); err != nil {
		t.Fatal(err)
	}
	write("10.1.0.1 n1\n")
	if err := os.WriteFile(file, []byte(write("10.1.0.1 n1\n")+"10.9.9.9 printer\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	if got, want := write("10.1.0.2 n2\n"), "127.0.0.1 localhost\n"+blockStart+"10.1.0.2 n2\n"+blockEnd+"10.9.9.9 printer\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("mode: %v, %v", info, err)
	}
	if err := os.WriteFile(file, []byte(blockStart+"10.1.0.2 n2\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := writeBlock(file, "x\n"); err == nil || !strings.Contains(err.Error(), "delete its lines of Samara") {
		t.Errorf("a block without its end: %v", err)
	}
}

func TestEarlierLinesOfHostsWithOtherAddressesAreNamed(t *testing.T) {
	const block = blockStart + "10.1.0.42\tn2 n2-ib0\n10.1.0.1 head\n" + blockEnd
	for text, want := range map[string]string{
		"10.1.0.12 n2\n" + block:              "n2 10.1.0.12",
		"10.2.0.12 old N2-ib0 # n2\n" + block: "n2-ib0 10.2.0.12",
		"10.1.0.42 n2\n" + block:              "",
		"fd00::12 n2\n" + block:               "",
		"127.0.1.1 head\n" + block:            "",
		block + "10.1.0.12 n2\n":              "",
	} {
		file, cmd, said := filepath.Join(t.TempDir(), "hosts"), &cobra.Command{}, &strings.Builder{}
		cmd.SetErr(said)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		err := warnOfEarlierLines(cmd, file)
		_, got, _ := strings.Cut(strings.TrimSuffix(said.String(), "; remove these lines\n"), "use those: ")
		if got != want || err != nil {
			t.Errorf("%q: got %q, %v; want a warning of %q", text, said, err, want)
		}
	}
}

func TestSSHGoesToTheOwnAddress(t *testing.T) {
	data, own := netip.MustParseAddr("10.2.0.11"), netip.MustParseAddr("10.1.0.11")
	n := api.NodeView{OwnAddress: own}
	n.Interfaces = []fleet.Interface{{Name: "data", IP: data}, {Name: "default", IP: own}}
	args, err := (&sshCommand{user: "root"}).arguments(n)
	if err != nil || args[len(args)-1] != "root@10.1.0.11" {
		t.Errorf("arguments %q, %v; want root@10.1.0.11 last", args, err)
	}
}
