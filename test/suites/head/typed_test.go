//go:build system

package head

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestSettingsAreComparedWithTheImage(t *testing.T) {
	h := newHead(t)
	root := filepath.Join(t.TempDir(), "root") // a copy, since all tests share the original
	if out, err := exec.Command("cp", "-a", smallRoot(t), root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	zones := filepath.Join(root, "usr/share/zoneinfo")
	if err := os.MkdirAll(filepath.Join(zones, "Europe"), 0o755); err != nil {
		t.Fatal(err)
	}
	for path, content := range map[string]string{
		zones + "/zone.tab":      "# zones\n",
		zones + "/Europe/Zurich": "TZif",
		root + "/etc/passwd":     "root:x:0:0::/root:/bin/sh\nmunge:x:998:998::/:/bin/false\n",
	} {
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("Zurich", zones+"/Europe/Busingen"); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "image", "import", root, "small")
	h.samara(t, "profile", "add", "default", "--image", "small", "--runtime-overlays", "syncuser,slurm")
	h.samara(t, "node", "add", "n[1-3]", "--ip", "10.77.0.51")
	set := func(flag, value string) []string { return []string{"profile", "set", "default", flag, value} }

	h.samara(t, set("--tagadd", "localtime=Europe/Busingen,slurm=CPUs=64")...)
	h.refused(t, 2, "the image small lacks the time zone US/Eastern", set("--tagadd", "localtime=US/Eastern")...)
	h.prints(t, "NodeName=n[1-3] CPUs=64\n", "overlay", "render", "n1", "/etc/slurm/slurm.conf")

	const shared = "the users munge of the image and ada of the resource localusers share the uid 998"
	h.prints(t, shared, set("--resource", `localusers=[{"name":"ada","uid":998}]`)...)
	h.prints(t, shared, "overlay", "check")
	h.refused(t, 2, "has the uid 0", set("--resource", `localusers=[{"name":"ada","uid":0}]`)...)
	h.samara(t, set("--resource", `localusers=[{"name":"ada","uid":1000000}]`)...)
	h.prints(t, "/bin/false\nada:x:1000000:1000000:", "overlay", "render", "n1", "/etc/passwd")
}
