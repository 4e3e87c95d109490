package image

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestEditsThatDropChanges(t *testing.T) {
	const x, arm = "amd64", "arm64"
	for name, c := range map[string]struct {
		edit           Edit
		stage          bool
		archs          []string // of the versions when the edit ends
		current, other int
		want           string
	}{
		"nothing else happened":         {Edit{1, 1, 1}, false, []string{x}, 1, 0, ""},
		"an import":                     {Edit{}, false, []string{x, x}, 2, 0, ""},
		"another edit was faster":       {Edit{1, 1, 1}, false, []string{x, x}, 2, 0, "image/os:2"},
		"only the base is known":        {Edit{Base: 1}, false, []string{x, x}, 2, 0, "image/os:2"},
		"this one is staged":            {Edit{1, 1, 1}, true, []string{x, x}, 2, 0, "image/os:2"},
		"the other one is staged":       {Edit{1, 1, 1}, false, []string{x, x}, 1, 0, "image/os:2"},
		"both are staged":               {Edit{1, 1, 1}, true, []string{x, x}, 1, 0, "image/os:2"},
		"a version was staged before":   {Edit{1, 1, 2}, false, []string{x, x}, 1, 0, ""},
		"a promotion in between":        {Edit{1, 1, 2}, false, []string{x, x}, 2, 0, "image/os:2"},
		"a rollback in between":         {Edit{2, 2, 2}, false, []string{x, x}, 1, 0, "image/os:1"},
		"a staged base":                 {Edit{2, 1, 2}, false, []string{x, x}, 1, 0, ""},
		"the base was promoted":         {Edit{2, 1, 2}, false, []string{x, x}, 2, 0, ""},
		"an old base":                   {Edit{1, 2, 2}, false, []string{x, x}, 2, 0, "image/os:2"},
		"an old base, to be staged":     {Edit{1, 2, 2}, true, []string{x, x}, 2, 0, ""},
		"another architecture changed":  {Edit{1, 1, 2}, false, []string{x, arm, arm}, 1, 3, ""},
		"the second architecture moved": {Edit{2, 2, 2}, false, []string{arm, x, x}, 1, 3, "image/os:3"},
	} {
		img := fleet.Image{Name: "os", Current: c.current, OtherCurrent: c.other}
		for i, arch := range c.archs {
			img.Versions = append(img.Versions, fleet.ImageVersion{Number: i + 1, Arch: arch})
		}
		var got []string
		for _, h := range c.edit.Drops(img, x, c.stage) {
			got = append(got, h.Objects...)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: it drops %q, want %q", name, got, c.want)
		}
	}
}
