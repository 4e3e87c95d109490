package httpcoding

import (
	"strings"
	"testing"
)

func FuzzAcceptsGzip(f *testing.F) {
	for field, want := range map[string]bool{
		"": false, "identity": false, "gzipped": false, "gzip;q=0": false, "br, gzip ; Q=0.000": false,
		"gzip": true, "br, GZIP": true, "gzip;q=0.5": true, "gzip; q=1.0, br;q=0": true,
	} {
		if f.Add(field); AcceptsGzip(field) != want {
			f.Errorf("AcceptsGzip(%q) is not %t", field, want)
		}
	}
	f.Fuzz(func(t *testing.T, field string) {
		if AcceptsGzip(field) && !strings.Contains(strings.ToLower(field), "gzip") {
			t.Errorf("accepted %q", field)
		}
	})
}
