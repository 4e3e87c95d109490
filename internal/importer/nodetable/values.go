package nodetable

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/samara-hpc/samara/fleet"
)

// What spreadsheets make of text that they take for something else.
var (
	errorCode  = regexp.MustCompile(`^#(?:N/A|NV|(?:REF|VALUE|DIV/0|NUM|NULL|SPILL|WERT|BEZUG)!|NAME\?)(?:$|[,;\t|])`)
	scientific = regexp.MustCompile(`^\d(?:[.,]\d+)?E\+\d{2,3}$`)
	groupedInt = regexp.MustCompile(`^\d+$|^\d{1,3}(?:[, ]\d{3})+$`)
	date       = regexp.MustCompile(`^(?:\d\d?[-/.]\d\d?[-/.](?:19|20)\d\d|(?:19|20)\d\d[-/.]\d\d?[-/.]\d\d?|` +
		`\d\d?[-. ]+` + months + `(?:[-. ]+\d{2,4})?|` + months + `[- ]\d\d)(?:[ T]\d\d?:\d\d.*)?$`)
)

const (
	months = `(?:Jan|Feb|Mar|Mrz|Apr|May|Mai|Jun|Jul|Aug|Sep|Oct|Okt|Nov|Dec|Dez)`
	retype = "format the column as text, and enter the values again from their source"
)

// placeholders are what people write for no value.
var placeholders = []string{"-", "--", "---", "–", "—", "?", "n/a", "n.a.", "na", "tbd", "none", "null", "unknown"}

// nameLists are the fields with lists of names, which people also separate as nameSeparators do.
var (
	nameLists      = []string{"groups", "profiles", "after", "system_overlays", "runtime_overlays", "interfaces.*.aliases"}
	nameSeparators = strings.NewReplacer(",", " ", ";", " ", "|", " ")
)

// isIdentifier reports whether the column's values name something, so that they are never dates or measurements.
func (c column) isIdentifier() bool {
	return c.field.Kind == fleet.KindMAC || c.field.Kind == fleet.KindAddress || c.field.Kind == fleet.KindNetmask ||
		c.field.Secret || slices.Contains([]string{"name", "rack", "switch_port", "asset_key", "tags.serial"}, c.path)
}

// isFreeText reports whether a value of the column can begin with #.
func (c column) isFreeText() bool {
	return c.path == "comment" || c.path == "asset_key" || c.field.Secret || strings.HasSuffix(c.field.Path, "tags.*")
}

// read returns the value of a cell as fleet.Node.Set takes it; "" for none. remark says what was converted.
func (c column) read(from cell) (value, remark string, err error) {
	text := from.text
	if c.field.Kind == fleet.KindNumber && from.number != "" || isWhole(from.number) && scientific.MatchString(text) {
		text = from.number // the cell's format only hides it
	}
	if err := c.checkDamage(from, text); err != nil {
		return "", "", err
	}
	if c.path == "comment" && strings.ContainsAny(text, "\t\n") {
		return strings.Join(strings.Fields(text), " "), "line breaks and tabs are read as blanks", nil
	}
	if slices.Contains(nameLists, c.field.Path) {
		text = strings.Join(strings.Fields(nameSeparators.Replace(text)), " ")
	}
	isPlaceholder := slices.Contains(placeholders, strings.ToLower(text)) && c.path != "name"
	if c.check(text) == nil {
		if scientific.MatchString(text) {
			remark = fmt.Sprintf("%q may be a long number that a spreadsheet has rounded", text)
		}
		return text, remark, nil
	}
	if isPlaceholder {
		return "", fmt.Sprintf("%q is taken as an empty cell", text), nil
	}
	if value, err = c.convert(norm.NFKC.String(text)); err == nil {
		err = c.check(value)
	}
	if err != nil {
		return "", "", err
	}
	if c.field.Kind != fleet.KindMAC {
		remark = fmt.Sprintf("%q is read as %s", text, value)
	}
	return value, remark, nil
}

// check reports why the field cannot have a value.
func (c column) check(value string) error {
	switch {
	case c.path == "name" && isDigits(value) && c.heading != "name" && c.match != mapped:
		return fmt.Errorf("%s is a number; add --column HEADING=name for the column with the names of nodes", value)
	case c.path == "name":
		return fleet.CheckName("node", value)
	case c.path == "rack":
		return fleet.CheckName("rack", value)
	}
	err := new(fleet.Node).Set(c.path, value)
	if r, ok := errors.AsType[*fleet.Refusal](err); ok {
		return r.Err
	}
	return err
}

// checkDamage refuses a value that a spreadsheet has changed, since the original cannot be told from it.
func (c column) checkDamage(from cell, text string) error {
	shown := fmt.Sprintf("%.60q", text)
	if c.field.Secret {
		shown = "the value"
	}
	switch {
	case from.unsaved:
		return errors.New("the file has a formula here, but not its result; open it in a spreadsheet, and save it")
	case errorCode.FindString(text) == text && text != "":
		return fmt.Errorf("%s is the error code of a formula; correct the cell, or empty it", shown)
	case !c.isIdentifier():
		return nil
	case scientific.MatchString(text) || from.number != "" && !isWhole(from.number) && isDigits(from.number):
		return fmt.Errorf("a spreadsheet took %s for a number and rounded it; %s", shown, retype)
	case date.MatchString(text) && !c.field.Secret && (c.path != "name" || c.check(text) != nil),
		from.number != "" && !strings.Contains(digitsOf(text), digitsOf(from.number)):
		return fmt.Errorf("a spreadsheet took %s for a date or a number; %s", shown, retype)
	case c.field.Kind == fleet.KindMAC && isDigits(text) && len(text) >= 6 && len(text) < 12:
		return fmt.Errorf("%s has %d of 12 digits: a spreadsheet has dropped leading zeros; %s", shown, len(text), retype)
	case c.field.Kind == fleet.KindMAC && strings.HasSuffix(from.number, "00"): // 0025901234E4 is 259012340000
		return fmt.Errorf("%s is stored as a number, whose last zeros may stand for lost digits; %s", shown, retype)
	case c.field.Kind == fleet.KindAddress && groupedInt.MatchString(text) && len(text) > 3:
		return fmt.Errorf("a spreadsheet took the address %s for a number; %s", shown, retype)
	}
	return nil
}

// convert rewrites a value that the field does not take as it is.
func (c column) convert(text string) (string, error) {
	switch {
	case c.path == "name" && text == "":
		return "", errors.New("the row has values but no name; add one, or delete the row")
	case c.path == "name":
		return shortName(text), nil
	case c.path == "rack":
		return strings.Join(strings.Fields(strings.ReplaceAll(strings.ToLower(text), "_", " ")), "-"), nil
	case c.field.Kind == fleet.KindMAC:
		return convertMAC(text)
	case c.field.Kind == fleet.KindNumber: // as pandas writes a column with gaps; 9.000 may be nine thousand
		return strings.TrimSuffix(text, ".0"), nil
	}
	return text, nil
}

// shortName returns a host name in lower case and without its domain. What has no domain, such as n1.5 or an
// address, keeps its dots.
func shortName(name string) string {
	name = strings.ToLower(name)
	short, domain, _ := strings.Cut(name, ".")
	if domain == "" || domainName.MatchString(domain) {
		return short
	}
	return name
}

var domainName = regexp.MustCompile(`^(?:[\w-]+\.)*[a-z][\w-]*\.?$`)

// convertMAC rewrites the forms that fleet.ParseMAC does not take: 525400-123456, 5254-0012-3456,
// 52 54 00 12 34 56, 0x525400123456, and 52:54:0:12:34:56 as ether_ntoa(3) writes it.
func convertMAC(text string) (string, error) {
	bare := strings.TrimPrefix(strings.ToLower(strings.TrimPrefix(text, "'")), "0x")
	groups := strings.FieldsFunc(bare, func(r rune) bool {
		return r == ':' || r == '.' || unicode.IsSpace(r) || unicode.Is(unicode.Dash, r)
	})
	if len(groups) == 6 && strings.Count(bare, ":") == 5 {
		// A short last group alone, or one beside a group such as 00, means that a digit is missing.
		isShort := func(g string) bool { return len(g) == 1 }
		isPadded := func(g string) bool { return len(g) == 2 && g[0] == '0' }
		if slices.ContainsFunc(groups[:5], isShort) && !slices.ContainsFunc(groups, isPadded) {
			for i, g := range groups {
				groups[i] = fmt.Sprintf("%02s", g)
			}
		}
	}
	digits := strings.Join(groups, "")
	isUneven := slices.ContainsFunc(groups, func(g string) bool { return len(g)*len(groups) != 12 || len(g)%2 != 0 })
	if mac, err := fleet.ParseMAC(digits); err == nil && !isUneven {
		return mac.String(), nil
	}
	if words := strings.FieldsFunc(text, isListSeparator); len(words) > 1 && isAddress(words[0]) && isAddress(words[1]) {
		return "", errors.New("the cell has several addresses; leave the one that the node boots from")
	}
	return text, nil
}

func isListSeparator(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",;|/", r) }

// isAddress reports whether text is a MAC or an IP address.
func isAddress(text string) bool {
	if len(text) < len("1.2.3.4") || len(text) > 45 {
		return false
	}
	if _, err := netip.ParseAddr(text); err == nil {
		return true
	}
	digits := strings.Map(func(r rune) rune {
		if strings.ContainsRune(":-. ", r) {
			return -1
		}
		return r
	}, text)
	_, err := strconv.ParseUint(digits, 16, 48)
	return err == nil && len(digits) == 12
}

func isDigits(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// isWhole reports whether a stored number is an integer with all its digits. Spreadsheets keep 15 of them.
func isWhole(number string) bool { return isDigits(number) && len(number) <= 15 }

func digitsOf(s string) string {
	return strings.Map(func(r rune) rune {
		if r < '0' || r > '9' {
			return -1
		}
		return r
	}, s)
}
