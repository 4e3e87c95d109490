package download

import (
	"strings"
	"testing"
)

func TestCheckMemory(t *testing.T) {
	if err := CheckMemory(1<<20, 0); err != nil {
		t.Error(err)
	}
	if err := CheckMemory(1<<60, 0); err == nil || !strings.Contains(err.Error(), "add RAM") {
		t.Errorf("an image of an exbibyte: %v", err)
	}
	if err := CheckMemory(1<<60, 1<<61); err != nil {
		t.Errorf("an image that replaces a larger one: %v", err)
	}
	const text = "MemTotal:       79892 kB\nMemFree:         9000 kB\n" +
		"MemAvailable:   30000 kB\nHugePages_Total:       0\n"
	if total, free, err := parseMeminfo(text); total != 79892<<10 || free != 30000<<10 || err != nil {
		t.Errorf("got %d bytes, %d free, %v", total, free, err)
	}
	if _, _, err := parseMeminfo("MemTotal: 1 kB\n"); err == nil {
		t.Error("RAM of unknown size is taken for enough")
	}
}
