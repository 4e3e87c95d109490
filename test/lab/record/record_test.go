package record

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRecordOnlyGrows(t *testing.T) {
	const before, grown = "--age: int\n--name: string\n", "--age: int\n--id: int\n--name: string\n"
	for name, c := range map[string]struct {
		names   Names
		add     bool
		message string
		after   string
	}{
		"no change":   {Names{"--age": "int", "--name": "string"}, false, "<nil>", before},
		"an addition": {Names{"--age": "int", "--id": "int", "--name": "string"}, false, "run make record", before},
		"a removal":   {Names{"--age": "int"}, false, "--name is gone", before},
		"a new type": {
			Names{"--age": "bool", "--name": "string"}, false, "--age has changed its type from int to bool", before,
		},
		"recording an addition": {Names{"--age": "int", "--id": "int", "--name": "string"}, true, "<nil>", grown},
		"recording a rename":    {Names{"--age": "int", "--id": "int"}, true, "--name is gone", grown},
		"recording a new type": {
			Names{"--age": "bool", "--id": "int", "--name": "string"}, true, "--age has changed its type", grown,
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "flags.txt")
			if err := os.WriteFile(path, []byte(before), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(compare(path, c.names, c.add)); !strings.Contains(got, c.message) {
				t.Errorf("got the error %q, want one with %q", got, c.message)
			}
			if got, err := os.ReadFile(path); err != nil || string(got) != c.after {
				t.Errorf("the record is %q, %v; want %q", got, err, c.after)
			}
		})
	}
}

func TestDeletedRecordIsNotWrittenAgain(t *testing.T) {
	err := compare(filepath.Join(t.TempDir(), "flags.txt"), Names{"--age": "int"}, true)
	if err == nil || !strings.Contains(err.Error(), "restore the record") {
		t.Errorf("got %v, want an error that asks to restore the record", err)
	}
}
