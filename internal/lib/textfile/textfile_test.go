package textfile

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

func encode(t testing.TB, e encoding.Encoding, text string) string {
	t.Helper()
	encoded, err := e.NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func TestEveryUnicodeEncodingAndLineEndGivesTheSameText(t *testing.T) {
	const want = "name,comment\n\nn1,Größe 上 🙂\n"
	for name, e := range map[string]encoding.Encoding{
		"UTF-8":    unicode.UTF8,
		"UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
		"UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		"UTF-32LE": utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM),
		"UTF-32BE": utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM),
	} {
		for _, mark := range []string{"", byteOrderMark} {
			for _, end := range []string{"\n", "\r\n", "\r", "\r\r\n"} {
				got, err := Decode([]byte(encode(t, e, mark+strings.ReplaceAll(want, "\n", end))))
				if err != nil || got != (Text{Content: want}) {
					t.Errorf("%s, mark %q, line end %q: got %q, %v; want %q", name, mark, end, got, err, want)
				}
			}
		}
	}
}

func TestDecodeRepairs(t *testing.T) {
	for name, c := range map[string]struct{ given, want, note string }{
		"an empty file":       {"", "", ""},
		"two files joined":    {"\ufeffa\r\n\ufeffb\n", "a\nb\n", ""},
		"the end mark of DOS": {"a\r\n\x1a", "a\n", ""},
		"Windows-1252":        {"a\nGr\xf6\xdfe \x80\n", "a\nGröße €\n", "line 2 is not UTF-8 and was read as Windows-1252"},
		"lines of two kinds":  {"ö\n\xf6\n", "ö\nö\n", "line 2 is not UTF-8"},
		"a foreign comment":   {"a # \xf3\xe7\xe5\xeb\n", "a # óçåë\n", "line 1 is not UTF-8"},
	} {
		got, err := Decode([]byte(c.given))
		if err != nil || got.Content != c.want || !strings.HasPrefix(got.Note, c.note) || (got.Note == "") != (c.note == "") {
			t.Errorf("%s: got %q, %v; want %q with the note %q", name, got, err, c.want, c.note)
		}
	}
}

func TestDecodeNamesLineAndCause(t *testing.T) {
	wide := encode(t, unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), "a\r\nb\r\n")
	for name, c := range map[string]struct{ given, want string }{
		"a program":            {"\x7fELF\x02\x01\x01\x00", "line 1: a NUL byte"},
		"an archive":           {"PK\x03\x04", "it is a zip archive"},
		"rich text":            {`{\rtf1\ansi a}`, "it is rich text"},
		"UTF-16 after UTF-8":   {"one\ntwo\n" + wide, "line 3: a NUL byte"},
		"UTF-8 after UTF-16":   {wide + "one\n", "line 3: the file begins as UTF-16"},
		"UTF-16 cut short":     {wide + "c", "line 3: the file begins as UTF-16"},
		"half a surrogate":     {wide + "\x00\xd8a\x00", "line 3: the file begins as UTF-16"},
		"beyond Unicode":       {"a\x00\x00\x00\xff\xff\xff\xff", "line 1: the file begins as UTF-32"},
		"Cyrillic":             {"a\n" + encode(t, charmap.Windows1251, "стойка"), "line 2: the encoding is neither"},
		"Japanese":             {"a\n" + encode(t, japanese.ShiftJIS, "ラック、"), "line 2: the encoding is neither"},
		"a line of two kinds":  {"ö and \xf6", "line 1: the encoding is neither"},
		"a byte with no value": {"M\x81ller", "line 1: the encoding is neither"},
	} {
		if got, err := Decode([]byte(c.given)); err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: got %q, %v; want the error %q", name, got, err, c.want)
		}
	}
}

func TestLimit(t *testing.T) {
	file := filepath.Join(t.TempDir(), "nodes")
	if err := os.WriteFile(file, []byte("12345"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := Load(file, 5); err != nil || got.Content != "12345" {
		t.Errorf("at the limit: got %q, %v", got, err)
	}
	if _, err := Load(file, 4); err == nil || !strings.HasPrefix(err.Error(), file+": it is larger than 4 bytes") {
		t.Errorf("a file over the limit: got %v", err)
	}
	stream := strings.NewReader(strings.Repeat("a", 4096))
	if _, err := Read(stream, 1024); err == nil || stream.Len() != 4096-1025 {
		t.Errorf("a stream over the limit: got %v, with %d bytes unread", err, stream.Len())
	}
}

func FuzzDecode(f *testing.F) {
	for _, seed := range []string{"a\r\n", "\xff\xfea\x00", "\x00\x00\x00a", "\xef\xbb\xbf\xf6"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got, _ := Decode(data)
		if !utf8.ValidString(got.Content) || strings.ContainsAny(got.Content, "\x00\r") {
			t.Errorf("Decode(%q) = %q", data, got.Content)
		}
	})
}

func TestReadLineDoesNotWaitForMore(t *testing.T) {
	for _, e := range []encoding.Encoding{unicode.UTF8, unicode.UTF8BOM,
		unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
		unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM), utf32.UTF32(utf32.LittleEndian, utf32.UseBOM)} {
		line := strings.NewReader(encode(t, e, "a上b\r\n")) // 上 is U+4E0A
		got, err := ReadLine(io.MultiReader(line, iotest.ErrReader(io.ErrNoProgress)), 64)
		if err != nil || got.Content != "a上b" {
			t.Errorf("%v: got %q, %v", e, got, err)
		}
	}
}
