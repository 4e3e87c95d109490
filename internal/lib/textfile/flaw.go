package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// A Flaw is what keeps programs on Linux from reading a text that is stored byte for byte, such as a script.
type Flaw struct {
	Cause string // such as "carriage returns"
	Fix   string // a shell command that writes the repaired FILE to FILE.new
}

// Warning returns a line about files that have the flaw.
func (f Flaw) Warning(files string) string {
	return fmt.Sprintf("%s: stored with %s, which shells and most programs on nodes do not understand; "+
		"to repair a file: %s", files, f.Cause, f.Fix)
}

// pastedBlank matches a no-break space in a line before any quote or comment, where a script needs a blank.
var pastedBlank = regexp.MustCompile(`(?m)^(?:#!)?[^"'#\n]*\x{A0}`)

// FindFlaw reports whether data is text in UTF-16 or UTF-32, with a byte order mark, or with carriage returns
// at the ends of lines, or a script with no-break spaces between its words. Binary data has no flaw.
func FindFlaw(data []byte) (Flaw, bool) {
	var causes, filters []string
	text := data
	if enc, ok := wideEncodingOf(data); ok {
		decoded, err := enc.decode(data)
		if err != nil {
			return Flaw{}, false
		}
		order := "BE"
		if enc.order == binary.LittleEndian {
			order = "LE"
		}
		text = []byte(decoded)
		causes = append(causes, "the encoding "+enc.String())
		filters = append(filters, "iconv -f "+enc.String()+order+" -t UTF-8")
	}
	if bytes.HasPrefix(text, []byte(byteOrderMark)) {
		causes, filters = append(causes, "a byte order mark"), append(filters, "tail -c +4")
	}
	text = bytes.TrimPrefix(text, []byte(byteOrderMark))
	isScript := bytes.HasPrefix(text, []byte("#!"))
	switch {
	case bytes.Contains(text, []byte("\r\n")):
		causes, filters = append(causes, "carriage returns"), append(filters, `tr -d '\r'`)
	case bytes.Contains(text, []byte("\r")) && !bytes.Contains(bytes.TrimRight(text, "\n"), []byte("\n")) &&
		(isScript || !bytes.HasSuffix(text, []byte("\n"))):
		causes, filters = append(causes, "carriage returns"), append(filters, `tr '\r' '\n'`)
	}
	if isScript && bytes.Contains(text, []byte("\u00a0")) && pastedBlank.Match(text) {
		causes, filters = append(causes, "no-break spaces"), append(filters, `sed 's/\xc2\xa0/ /g'`)
	}
	if len(causes) == 0 || documentKind(data) != "" || !isText(text) {
		return Flaw{}, false
	}
	filters[0] += " <FILE"
	return Flaw{Cause: strings.Join(causes, " and "), Fix: strings.Join(filters, " | ") + " >FILE.new"}, true
}

// isText tells scripts and configuration from keys and programs, in which any two bytes occur.
func isText(text []byte) bool {
	ascii := 0
	for _, b := range text {
		switch {
		case b < ' ' && !strings.ContainsRune("\t\n\v\f\r\x1a\x1b", rune(b)):
			return false
		case b < 0x7f:
			ascii++
		}
	}
	return ascii*2 > len(text) || ascii > 0 && utf8.Valid(text) || bytes.HasPrefix(text, []byte("#!"))
}
