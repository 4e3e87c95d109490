// Package textfile reads the text files that people bring, however an editor, a spreadsheet or a mail program
// saved them. Parsers get UTF-8 with line feeds, and every line keeps its number.
package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// A Text is the decoded content of a file.
type Text struct {
	// Content is UTF-8 without byte order marks, NULs and carriage returns.
	Content string
	// Note is set if the encoding was guessed. Callers show it to the person, after the name of the file.
	Note string
}

// An Error says why a file is not text. It does not quote the file, which may hold passwords.
type Error struct {
	Line  int // from 1; 0 if the cause is the whole file
	Cause string
}

func (e *Error) Error() string {
	if e.Line == 0 {
		return e.Cause
	}
	return fmt.Sprintf("line %d: %s", e.Line, e.Cause)
}

const saveAsUTF8 = "save the file as UTF-8"

// Load reads and decodes a file of at most limit bytes. Its errors name the file.
func Load(name string, limit int64) (Text, error) {
	f, err := os.Open(name)
	if err != nil {
		return Text{}, err
	}
	defer f.Close()
	text, err := Read(f, limit)
	if _, ok := errors.AsType[*Error](err); ok {
		err = fmt.Errorf("%s: %w", name, err)
	}
	return text, err
}

// Read reads and decodes at most limit bytes. More is an error.
func Read(r io.Reader, limit int64) (Text, error) {
	data, err := ReadBytes(r, limit)
	if err != nil {
		return Text{}, err
	}
	return Decode(data)
}

// ReadLine reads and decodes the first line, such as a password from a pipe, without waiting for more.
// Content has no line end. The error is io.EOF if there is no input at all.
func ReadLine(r io.Reader, limit int64) (Text, error) {
	in := bufio.NewReader(r)
	var data []byte
	for !endsWithLineFeed(data) {
		b, err := in.ReadByte()
		if errors.Is(err, io.EOF) && len(data) > 0 {
			break
		} else if err != nil {
			return Text{}, err
		}
		if data = append(data, b); int64(len(data)) > limit {
			return Text{}, &Error{Line: 1, Cause: "it is longer than " + size(limit)}
		}
	}
	text, err := Decode(data)
	text.Content, _, _ = strings.Cut(text.Content, "\n")
	return text, err
}

func endsWithLineFeed(data []byte) bool {
	if e, ok := wideEncodingOf(data); ok {
		return len(data)%e.width == 0 && e.unit(data[len(data)-e.width:]) == '\n'
	}
	return bytes.HasSuffix(data, []byte("\n"))
}

// ReadBytes reads at most limit bytes, as they are. More is an error, for which a regular file is not read at all.
func ReadBytes(r io.Reader, limit int64) ([]byte, error) {
	tooLarge := &Error{Cause: fmt.Sprintf("it is larger than %s; check that it is the right file", size(limit))}
	if f, ok := r.(fs.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > limit {
			return nil, tooLarge
		}
	}
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err == nil && int64(len(data)) > limit {
		return nil, tooLarge
	}
	return data, err
}

// size formats a limit exactly. Rounded, it could look larger than a file that exceeds it.
func size(n int64) string {
	switch {
	case n%(1<<20) == 0:
		return fmt.Sprintf("%d MiB", n>>20)
	case n%(1<<10) == 0:
		return fmt.Sprintf("%d KiB", n>>10)
	}
	return fmt.Sprintf("%d bytes", n)
}

// Decode converts UTF-8, UTF-16 and UTF-32, with or without a byte order mark, and with any line ends.
// Lines that are none of these are read as Windows-1252, which Text.Note says. Errors have the type *Error.
func Decode(data []byte) (Text, error) {
	if kind := documentKind(data); kind != "" {
		return Text{}, &Error{Cause: "it is " + kind}
	}
	content := string(data)
	if enc, ok := wideEncodingOf(data); ok {
		var err error
		if content, err = enc.decode(data); err != nil {
			return Text{}, err
		}
	}
	content = normalize(content)
	if i := strings.IndexByte(content, 0); i >= 0 {
		return Text{}, errorAfter(content[:i], "a NUL byte: the file is binary, or a part of it is UTF-16; "+saveAsUTF8)
	}
	if utf8.ValidString(content) {
		return Text{Content: content}, nil
	}
	return fromWindows1252(content)
}

// documentKind names the formats that are most often mistaken for text, with what to do about them.
func documentKind(data []byte) string {
	for _, k := range []struct{ signature, kind string }{
		{"PK\x03\x04", "a zip archive or an office document, not text; unpack it, or save it as plain text"},
		{"\xd0\xcf\x11\xe0", "an old or encrypted office document (.xls, .doc), not text; save it as plain text"},
		{"%PDF-", "a PDF document, not text; ask for the file that it was made from"},
		{`{\rtf`, "rich text (RTF); save it as plain text"},
		{"\x1f\x8b", "compressed with gzip; unpack it with gunzip"},
	} {
		if bytes.HasPrefix(data, []byte(k.signature)) {
			return k.kind
		}
	}
	return ""
}

const byteOrderMark = "\ufeff"

// normalize turns all line ends into line feeds. It removes byte order marks, which cat leaves at the start of
// any line, and the Ctrl-Z with which DOS programs end a file.
func normalize(s string) string {
	if strings.Contains(s, "\r") {
		// CR CR LF is what becomes of CR LF when it is converted a second time.
		s = strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n").Replace(s)
	}
	s = strings.ReplaceAll(strings.TrimLeft(s, byteOrderMark), "\n"+byteOrderMark, "\n")
	return strings.TrimSuffix(s, "\x1a")
}

// errorAfter returns an error for the place that follows the text.
func errorAfter(text, cause string) *Error {
	return &Error{Line: 1 + strings.Count(normalize(text), "\n"), Cause: cause}
}

// A wideEncoding is UTF-16 or UTF-32.
type wideEncoding struct {
	width int // of a code unit, in bytes
	order binary.ByteOrder
}

func (e wideEncoding) String() string { return fmt.Sprintf("UTF-%d", 8*e.width) }

func (e wideEncoding) unit(b []byte) rune {
	if e.width == 2 {
		return rune(e.order.Uint16(b))
	}
	return rune(e.order.Uint32(b))
}

// wideEncodingOf decides by the first character, as YAML 1.2 does in section 5.2: it is a byte order mark, or a
// Latin character, whose other bytes are zero.
func wideEncodingOf(data []byte) (wideEncoding, bool) {
	le, be := binary.LittleEndian, binary.BigEndian
	for _, e := range []wideEncoding{{4, le}, {4, be}, {2, le}, {2, be}} {
		if len(data) < e.width {
			continue
		}
		if r := e.unit(data); r == 0xfeff || r == '\t' || r == '\n' || r == '\r' || ' ' <= r && r <= 0xff {
			return e, true
		}
	}
	return wideEncoding{}, false
}

// decode refuses broken input, for which the decoders of x/text would silently return U+FFFD.
func (e wideEncoding) decode(data []byte) (string, error) {
	var out strings.Builder
	broken := func() (string, error) {
		return "", errorAfter(out.String(), fmt.Sprintf(
			"the file begins as %v but does not go on so: it is binary, cut short or of two encodings; %s", e, saveAsUTF8))
	}
	// A line that a shell appended would pass for Chinese. Its line feed is a single byte, and gives it away.
	lineFeed := data[len(data)-1] == '\n'
	appended := lineFeed && e.unit(data[len(data)-e.width:]) != '\n'
	for len(data) >= e.width {
		r := e.unit(data)
		data = data[e.width:]
		if e.width == 2 && utf16.IsSurrogate(r) && len(data) >= 2 {
			if r, data = utf16.DecodeRune(r, e.unit(data)), data[2:]; r == utf8.RuneError {
				return broken()
			}
		}
		if !utf8.ValidRune(r) {
			return broken()
		}
		out.WriteRune(r)
	}
	if len(data) > 0 || appended {
		return broken()
	}
	return out.String(), nil
}

// notWestern matches what Western text does not have, but Cyrillic, Greek and East Asian encodings and damaged
// UTF-8 do when they are read as Windows-1252: an undefined byte, or four characters in a row that are not ASCII.
var notWestern = regexp.MustCompile(`\x{FFFD}|[^[:ascii:]\x{A0}]{4}`)

// fromWindows1252 converts the lines that are not UTF-8. It leaves the others, because files such as /etc/hosts
// are added to with many editors. What follows a # is taken for a comment, and is no reason to refuse a file.
func fromWindows1252(content string) (Text, error) {
	var out strings.Builder
	var note string
	number := 0
	for line := range strings.Lines(content) {
		number++
		if utf8.ValidString(line) {
			out.WriteString(line)
			continue
		}
		start := out.Len()
		for _, b := range []byte(line) {
			out.WriteRune(charmap.Windows1252.DecodeByte(b))
		}
		raw, _, _ := strings.Cut(line, "#")
		converted, _, _ := strings.Cut(out.String()[start:], "#")
		if utf8.RuneCountInString(raw) < len(raw) || notWestern.MatchString(converted) {
			return Text{}, &Error{number, "the encoding is neither UTF-8 nor Windows-1252, or it is a mixture; " + saveAsUTF8}
		}
		if note == "" {
			note = fmt.Sprintf("line %d is not UTF-8 and was read as Windows-1252; if letters look wrong, %s",
				number, saveAsUTF8)
		}
	}
	return Text{Content: out.String(), Note: note}, nil
}
