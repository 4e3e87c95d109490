package redfish

import "testing"

func FuzzDecompress(f *testing.F) {
	f.Add([]byte("{}"))
	f.Add([]byte("\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\xab\xae\x05\x00"))
	f.Fuzz(func(t *testing.T, body []byte) {
		if got := len(decompress(body)); got > max(len(body), maxResponse) {
			t.Errorf("got %d bytes, want at most %d", got, maxResponse)
		}
	})
}
