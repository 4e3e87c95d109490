package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// savedByWindows writes a file as the > of Windows PowerShell does: UTF-16 with carriage returns.
func savedByWindows(t *testing.T, name, text string) string {
	t.Helper()
	encoder := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
	data, err := encoder.Bytes([]byte(strings.ReplaceAll(text, "\n", "\r\n")))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, data, 0o644); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestFilesFromWindowsAreRead(t *testing.T) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH mia"
	m, e := fakeCluster(t)
	e.editor = "cp " + savedByWindows(t, "edited", "nodes:\n  n1: {rack: r2}\n")
	mustRun(t, e,
		"apply -y -f "+filepath.Dir(savedByWindows(t, "NODES.YAML", "nodes:\n  n1: {rack: r1}\n")),
		"node edit n1",
		"import csv -y "+savedByWindows(t, "nodes.csv", "name\nn2\n"),
		"import hosts -y "+savedByWindows(t, "hosts", "10.1.0.23 n3\n"),
		"cluster set -y --ssh-key "+savedByWindows(t, "mia.pub", key[:40]+"\n"+key[40:]+"\n"),
		"webhook add pager https://127.0.0.1:1/ --token-file "+savedByWindows(t, "token", "canary\n"))
	if got := runLine(t, e, "node list --fields rack -o csv").out; got != "name,rack\nn1,r2\nn2,\nn3,\n" {
		t.Errorf("nodes: %q", got)
	}
	if got, _ := m.State().Cluster(); !slices.Equal(got.AuthorizedKeys, []string{key}) {
		t.Errorf("keys: %q", got.AuthorizedKeys)
	}
}

func TestPasswordFromWindowsIsRead(t *testing.T) {
	data, err := os.ReadFile(savedByWindows(t, "password", "canary\nmore\n"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := newRoot(hostEnvironment())
	cmd.SetContext(t.Context())
	cmd.SetIn(bytes.NewReader(data))
	if got, err := readPassword(cmd, "password"); got != "canary" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestListOfNodesFromAFile(t *testing.T) {
	for want, args := range map[string][]string{
		"n1,n2":       {"\ufeffn1\r", "\r", "n2\r"}, // $(cat FILE)
		"n3,n4":       {"n3\r\n\r\nn4\r"},           // "$(cat FILE)"
		"n1,":         {"n1", ""},
		"\r":          {"\r"},
		"comment=a b": {"comment=a b"},
	} {
		if got := joinArgs(args); got != want {
			t.Errorf("joinArgs(%q) = %q, want %q", args, got, want)
		}
	}
}

func TestFileOf200MBIsRefusedUnread(t *testing.T) {
	_, e := fakeCluster(t)
	file := savedByWindows(t, "delivery.xlsx", "")
	if err := os.Truncate(file, 200e6); err != nil {
		t.Fatal(err)
	}
	got := runLine(t, e, "import csv "+file)
	if got.status != exitInvalid || !strings.Contains(got.stderr, "it is larger than 16 MiB") {
		t.Errorf("got %+v", got)
	}
}
