//go:build system

package image

import (
	"bytes"
	"testing"

	"github.com/samara-hpc/samara/internal/image/softreboot"
)

func TestAnImageThatASoftRebootCannotStartIsRecognized(t *testing.T) {
	target := tarFile{name: "./" + softreboot.Target, text: "[Unit]\n"}
	script := tarFile{name: "./usr/sbin/init", text: "#!/bin/sh\n", mode: 0o755}
	for name, c := range map[string]struct {
		files   []tarFile
		refused bool
	}{
		"systemd 254":  {append(bootable(), target), false},
		"systemd 252":  {bootable(), true},
		"another init": {append(without(bootable(), "sbin/init"), target, script), true},
	} {
		store := openStore(t)
		r, err := Import(t.Context(), store, bytes.NewReader(ordered(t, c.files)), Options{})
		must(t, err)
		if got := SoftRebootObstacle(store, r.Root.Digest, false); (got != "") != c.refused {
			t.Errorf("%s: got the obstacle %q", name, got)
		}
	}
}
