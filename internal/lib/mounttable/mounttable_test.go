package mounttable

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestUnitsDeclareMounts(t *testing.T) {
	for unit, want := range map[string]Mount{
		"[Mount]\nWhat=/dev/sda\nWhere=/100%%\n":                  {Path: "/100%"},
		"[Swap]\nWhat=/dev/sdb\n":                                 {Path: "/dev/sdb", Swap: true},
		"[Unit]\nConditionPathExists=/x\n[Mount]\nWhere=/maybe\n": {},
		"": {},
	} {
		if got, ok := ParseUnit(unit); got != want || ok != (want != Mount{}) {
			t.Errorf("%q: got %+v, %t, want %+v", unit, got, ok, want)
		}
	}
}

func TestSwapFromBeforeASoftRebootIsInDev(t *testing.T) {
	got := ParseSwaps("Filename\tType\n/nvme0n1p2 partition 1 0 -2\n/swapfile file 1 0 -3\n/dev/sda partition 1 0 -4\n")
	if want := "/dev/nvme0n1p2 /swapfile /dev/sda"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestMountTableUndoesEscapes(t *testing.T) {
	got := ParseMountTable(`36 35 8:1 / /my\040data rw master:1 - xfs /dev/a\134b ro,noquota` + "\ngarbage\n")
	want := []MountEntry{{"8:1", "/my data", "xfs", `/dev/a\b`, []string{"rw", "ro", "noquota"}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFstabHasTheMountsOfTheBoot(t *testing.T) {
	got := ParseFstab("# a /b c\nLABEL=s none swap sw\nh:/a /a/ nfs\nh:/b /b nfs noauto\n" +
		"/dev/sdb /c xfs defaults\n/dev/sdc /d xfs ro,_netdev\nh:/e /e fuse.glusterfs\n")
	want := []Mount{
		{Path: "/dev/disk/by-label/s", Swap: true}, {Path: "/a", Network: true}, {Path: "/c"},
		{Path: "/d", Network: true}, {Path: "/e", Network: true},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPathsAreEscapedAsBySystemd(t *testing.T) {
	for name, want := range map[string]string{"/": "-", "/a/b.c": "a-b.c", "/.a-b c": `\x2ea\x2db\x20c`} {
		if got := EscapePath(name); got != want {
			t.Errorf("EscapePath(%q) = %s, want %s", name, got, want)
		}
	}
}
