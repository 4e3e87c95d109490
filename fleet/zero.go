package fleet

// This file has the numbers that are set to 0. In a struct, 0 cannot be told from a field that is not set, so
// Settings.Zeros lists the paths of such numbers.

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// zeros returns the Zeros of a Node or Profile, sorted, to code that takes any struct.
func (s Settings) zeros() []string {
	if slices.IsSorted(s.Zeros) {
		return s.Zeros
	}
	return slices.Sorted(slices.Values(s.Zeros))
}

// isZero reports whether text is 0 as a value of f.
func (f Field) isZero(text string) bool {
	switch f.Kind {
	case KindNumber:
		n, err := strconv.ParseInt(text, 10, 64)
		return err == nil && n == 0
	case KindRate:
		r, err := ParseRate(text)
		return err == nil && r == 0
	}
	return false
}

// isWithin reports whether path equals part or lies below it.
func isWithin(path, part string) bool {
	rest, ok := strings.CutPrefix(path, part)
	return ok && (rest == "" || rest[0] == '.')
}

// isSetToZero reports whether v, the zero value of the field f below path, is a number among zeros or a struct that may
// have one.
func (f *structField) isSetToZero(v reflect.Value, path string, zeros []string) bool {
	if f.group != nil {
		return len(zeros) > 0 && v.Kind() == reflect.Struct
	}
	if len(zeros) == 0 || f.Kind != KindNumber && f.Kind != KindRate {
		return false
	}
	_, found := slices.BinarySearch(zeros, path+f.name)
	return found
}

// markZero records whether the field at a path is set to 0, and forgets the zeros within it. Memory that s shares is
// not modified.
func (s *Settings) markZero(path string, zero bool) {
	zeros := slices.DeleteFunc(slices.Clone(s.Zeros), func(other string) bool { return isWithin(other, path) })
	if zero {
		zeros = append(zeros, path)
		slices.Sort(zeros)
	}
	s.Zeros = append([]string(nil), zeros...) // nil if it is empty
}

// trackZero updates Zeros after a field was set to text. names are the parts of its path, without quotes.
func (s *Settings) trackZero(names []string, text string) {
	if len(s.Zeros) == 0 && !(Field{Kind: KindRate}).isZero(text) { // every 0 is also a rate
		return
	}
	keys := make([]string, len(names))
	for at, name := range names {
		keys[at] = pathKey(name)
	}
	path := strings.Join(keys, ".")
	f, _ := FieldByPath(path)
	s.markZero(path, f.isZero(text))
}

// takeZeros sets the numbers of s to 0 that over sets to 0.
func (s *Settings) takeZeros(over *Settings) {
	if len(over.Zeros) == 0 {
		return
	}
	n := Node{Settings: *s}
	for _, path := range over.Zeros {
		_ = n.Set(path, "0") // normalizeZeros has left only the paths of numbers
	}
	*s = n.Settings
}

// normalizeZeros sorts Zeros, and keeps only the paths of numbers that s has and that are 0.
func (s *Settings) normalizeZeros() {
	if len(s.Zeros) == 0 {
		s.Zeros = nil
		return
	}
	var zeros []string
	n := reflect.ValueOf(Node{Settings: *s})
	nodeFields.visit(n, "", s.zeros(), func(f *Field, path, value string, _ []string) {
		if f.isZero(value) {
			zeros = append(zeros, path)
		}
	})
	slices.Sort(zeros)
	s.Zeros = zeros
}
