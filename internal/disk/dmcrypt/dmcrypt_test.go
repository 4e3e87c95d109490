package dmcrypt

import "testing"

func TestTableLeavesAMarginAndPassesDiscardsOnlyOnRequest(t *testing.T) {
	const plain = "aes-xts-plain64 KEY 0 /dev/md/scratch 2048"
	for name, c := range map[string]struct {
		discards   bool
		sectorSize int
		want       string
	}{
		"no option":     {false, 512, plain},
		"large sectors": {false, 4096, plain + " 1 sector_size:4096"},
		"discards":      {true, 512, plain + " 1 allow_discards"},
		"both":          {true, 4096, plain + " 2 allow_discards sector_size:4096"},
	} {
		m := Mapping{Backing: "/dev/md/scratch", Discards: c.discards}
		if got := m.parameters("KEY", c.sectorSize); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
