package fleet

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A DiskSelector chooses disks by what they are. Its text is the path of one disk, or terms with commas between them,
// all of which must hold:
//
//	all, nvme, ssd, hdd       the kind; ssd is every disk that does not rotate
//	serial=, model=, path=    a pattern with * and ?, or several with | between them; != excludes
//	size=3.84TB, size=1T-4T   a size within 2 %, or a range, of which one end may be left out
//	count=4                   how many disks must match
type DiskSelector struct {
	Count int // how many disks it must match; 0 for any number but none

	terms []func(FoundDisk) bool
}

// Limits, in bytes.
const (
	maxDiskSelector = 1024
	maxSize         = 1 << 60
)

// ParseDiskSelector reads a selector.
func ParseDiskSelector(text string) (DiskSelector, error) {
	var s DiskSelector
	if strings.HasPrefix(text, "/") {
		s.Count, s.terms = 1, append(s.terms, func(d FoundDisk) bool { return d.HasPath(text) })
		return s, checkPath("disk", text)
	}
	if err := checkASCII("disk selector", text, maxDiskSelector); err != nil {
		return s, err
	}
	for term := range strings.SplitSeq(text, ",") {
		if err := s.add(strings.TrimSpace(term)); err != nil {
			return DiskSelector{}, fmt.Errorf("%w disk selector %.80q: %w", ErrInvalid, text, err)
		}
	}
	return s, nil
}

// Matches reports whether s chooses d. It never chooses a remote disk, and a removable one only by its path.
func (s DiskSelector) Matches(d FoundDisk) bool {
	return d.Remote == "" && !slices.ContainsFunc(s.terms, func(holds func(FoundDisk) bool) bool { return !holds(d) })
}

func (s *DiskSelector) add(term string) (err error) {
	key, value, hasValue := strings.Cut(term, "=")
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	key, excludes := strings.CutSuffix(key, "!")
	var holds func(FoundDisk) bool
	switch {
	case !hasValue && slices.Contains([]string{"all", "nvme", "ssd", "hdd"}, term):
		holds = func(d FoundDisk) bool {
			return term == "all" || term == string(d.Kind) || term == string(DiskSSD) && d.Kind == DiskNVMe
		}
	case key == "count" && !excludes:
		if s.Count, err = strconv.Atoi(value); err != nil || s.Count < 1 {
			return fmt.Errorf("count %.20q is not a number from 1", value)
		}
		holds = func(FoundDisk) bool { return true }
	case key == "size":
		holds, err = sizeTerm(value)
	case key == "serial":
		holds, err = patternTerm(value, func(d FoundDisk) string { return d.Serial })
	case key == "model":
		holds, err = patternTerm(value, func(d FoundDisk) string { return d.Model })
	case key == "path":
		holds, err = patternTerm(value, func(d FoundDisk) string { return d.BusPath })
	default:
		return fmt.Errorf("unknown term %.40q; want a path such as /dev/sda, or all, nvme, ssd, hdd, "+
			"serial=, model=, path=, size= and count=, with commas between terms and | between patterns", term)
	}
	s.terms = append(s.terms, func(d FoundDisk) bool { return !d.Removable && holds(d) != excludes })
	return err
}

func patternTerm(value string, of func(FoundDisk) string) (func(FoundDisk) bool, error) {
	// The * of path.Match stops at a slash, which a model may have.
	fold := func(text string) string { return strings.ToLower(strings.ReplaceAll(text, "/", "\x00")) }
	patterns := strings.Split(fold(value), "|")
	for _, p := range patterns {
		if _, err := path.Match(p, ""); err != nil || p == "" {
			return nil, fmt.Errorf("%.40q is not a pattern such as S6* or S61|S62", value)
		}
	}
	return func(d FoundDisk) bool {
		return slices.ContainsFunc(patterns, func(p string) bool {
			matches, _ := path.Match(p, fold(of(d))) // the pattern was checked
			return matches
		})
	}, nil
}

func sizeTerm(value string) (func(FoundDisk) bool, error) {
	from, to, isRange := strings.Cut(value, "-")
	if !isRange {
		to = from
	}
	limits := [...]int64{0, maxSize}
	for at, text := range [...]string{from, to} {
		if text == "" && from+to != "" {
			continue
		}
		size, err := ParseSize(text)
		if err != nil {
			return nil, fmt.Errorf("%.40q is not a size such as 3.84TB, or a range such as 1TB-4TB", value)
		}
		limits[at] = size
	}
	if limits[0] > limits[1] {
		return nil, errors.New("the range of sizes is reversed")
	}
	const tolerance = 50 // a disk is sold with a rounded size
	low, high := limits[0]-limits[0]/tolerance, limits[1]+limits[1]/tolerance
	return func(d FoundDisk) bool { return d.Size >= low && d.Size <= high }, nil
}

var sizeSyntax = regexp.MustCompile(`^(?i)\s*([0-9]+(?:\.[0-9]+)?) ?([MGTP])(B|iB|)\s*$`)

// ParseSize returns the bytes of a size of at least 1 MiB. As in lsblk, G and GiB are powers of 1024, and GB of 1000.
func ParseSize(text string) (int64, error) {
	var size float64
	if m := sizeSyntax.FindStringSubmatch(text); m != nil {
		size, _ = strconv.ParseFloat(m[1], 64) // too many digits give infinity
		base := 1024.0
		if strings.EqualFold(m[3], "B") {
			base = 1000
		}
		for range 2 + strings.Index("MGTP", strings.ToUpper(m[2])) {
			size *= base
		}
	}
	if size < 1<<20 || size >= maxSize {
		return 0, fmt.Errorf("%w size %.40q: want a number and a unit, such as 512MiB, 16GiB or 2TB", ErrInvalid, text)
	}
	return int64(size), nil
}
