package main

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
)

func TestCacheIsNoUnknownData(t *testing.T) {
	cache := fleet.FoundPartition{Number: 1, Label: fleet.CacheLabel}
	cache.Content.Type = fleet.ContentUnknown
	d := fleet.FoundDisk{Name: "sda", Partitions: []fleet.FoundPartition{cache}}
	d.Content = fleet.DiskContent{Type: fleet.ContentGPT, UUID: fleet.OwnGUIDPrefix}
	got := foundDisks(diskcheck.Forecast{Found: &fleet.DiskInventory{Disks: []fleet.FoundDisk{d}}}).String()
	if !strings.Contains(got, "samara-cache: images") {
		t.Errorf("got %s", got)
	}
}
