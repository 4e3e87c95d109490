// Package httpcoding negotiates the content coding of HTTP responses.
package httpcoding

import "strings"

// AcceptsGzip reports whether the value of Accept-Encoding names gzip with a weight above 0 (RFC 9110, 12.5.3).
func AcceptsGzip(field string) bool {
	for item := range strings.SplitSeq(strings.ToLower(field), ",") {
		if coding, weight, _ := strings.Cut(item, ";"); strings.TrimSpace(coding) == "gzip" {
			return strings.TrimRight(strings.TrimSpace(weight), "0.") != "q="
		}
	}
	return false
}
