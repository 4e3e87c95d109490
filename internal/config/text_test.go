package config

import (
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

const cleanDocument = "nodes:\n  n1:\n    comment: Größe\n    rack: r1\n" +
	"    tags:\n      motd: |\n        a\n        \u00a0b\n"

func TestDocumentsAsEditorsSaveThem(t *testing.T) {
	want, err := Parse(File{Name: "f", Data: []byte(cleanDocument)})
	if err != nil {
		t.Fatal(err)
	}
	dos := strings.ReplaceAll(cleanDocument, "\n", "\r\n")
	wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(dos)
	western, _ := charmap.Windows1252.NewEncoder().String(dos)
	for about, c := range map[string]struct {
		text     string
		warnings int
	}{"a byte order mark": {"\ufeff" + dos, 0}, "UTF-16": {wide, 0}, "Windows-1252": {western, 1}} {
		got, err := Parse(File{Name: "f", Data: []byte(c.text)})
		if err != nil || !reflect.DeepEqual(got.Nodes, want.Nodes) || len(got.Warnings) != c.warnings {
			t.Errorf("%s: got %+v, %q, %v", about, got.Nodes, got.Warnings, err)
		}
	}
}

func TestDamageByEditorsAndMailsIsNamed(t *testing.T) {
	for _, c := range []struct{ old, new, want string }{
		{"    rack", "  \u00a0 rack", "f:4:1: a no-break space"},
		{"nodes:", "```yaml\nnodes:", "f:1:1: a code fence of Markdown"},
		{"rack: ", "rack:\u00a0", "f:4:1: a no-break space"},
		{"Größe", "\xf3\xe7\xe5\xeb", "f:3:1: the encoding is neither UTF-8 nor Windows-1252"},
		{"Größe", "“Größe”", "f:3:14: typographic quotes become a part of the value"},
	} {
		got, err := Parse(File{Name: "f", Data: []byte(strings.Replace(cleanDocument, c.old, c.new, 1))})
		if err == nil {
			err = got.Warnings
		}
		if !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %s…", c.new, err, c.want)
		}
	}
}
