package containers

import "testing"

func TestMountPointsAreUnescaped(t *testing.T) {
	got := parseMountPoints("36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw\n" +
		`37 35 0:40 / /my\040data\134040 rw - tmpfs tmpfs rw` + "\n")
	if len(got) != 2 || !got["/mnt2"] || !got[`/my data\040`] {
		t.Errorf("got %v", got)
	}
}
