package phrase

import "strings"

// Hint returns "; did you mean NAME?" with the name that Nearest finds, for the end of a message; "" if there is none.
func Hint(s string, names []string) string {
	if near := Nearest(s, names); near != "" {
		return hintPrefix + " " + near + "?"
	}
	return ""
}

const hintPrefix = "; did you mean"

// WithoutHint returns a message without its Hint, which depends on what else exists.
func WithoutHint(message string) string {
	message, _, _ = strings.Cut(message, hintPrefix)
	return message
}

// Nearest returns the name that is most similar to s, which may be a misspelling of it; "" if none is similar.
func Nearest(s string, names []string) string {
	best, least := "", 1+max(1, len(s)/3)
	for _, name := range names {
		if d := distance(strings.ToLower(s), strings.ToLower(name), least); d < least {
			best, least = name, d
		}
	}
	return best
}

// distance returns the edit distance of a and b, in which a swap of two neighbours counts once, but at most limit.
func distance(a, b string, limit int) int {
	if max(len(a)-len(b), len(b)-len(a)) >= limit || len(a) > 64 {
		return limit
	}
	before, row, next := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		next[0] = i
		for j := 1; j <= len(b); j++ {
			replaced := row[j-1]
			if a[i-1] != b[j-1] {
				replaced++
			}
			next[j] = min(row[j]+1, next[j-1]+1, replaced)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], before[j-2]+1)
			}
		}
		before, row, next = row, next, before
	}
	return min(row[len(b)], limit)
}
