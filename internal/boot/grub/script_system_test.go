//go:build system

package grub

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

// TestGRUBObeysTheScripts runs them in grub-emu. Directories stand in for controllers, and functions for the commands
// that load a kernel. The emulator has no MAC address.
func TestGRUBObeysTheScripts(t *testing.T) {
	const loaders = `set grub_cpu=c
		function load_linux { for a in "$@"; do echo "<$a>"; done; [ "$1" != dead/k ]; }
		function load_initrd { echo "<$1>"; halt; }
	`
	dir := t.TempDir()
	device := func(name string) string { return "(host)" + dir + "/" + name }
	args := []string{"a=$root", "b=${root};halt", "c=x y", "#d", "/*", "{", "fi", "e=`f`|g&"}
	boot := Boot{Title: "<it's; $root\n>", Devices: []string{"dead", "live"}, Kernel: "/k", Initramfs: "/i", Args: args}
	entry := Entry([]string{device("dead"), device("busy"), device("wrong")})
	adapt := strings.NewReplacer("if linux", "if load_linux", "if initrd", "if load_initrd", "sleep 5", "halt").Replace
	if err := os.CopyFS(dir, fstest.MapFS{
		"grub.cfg":                {Data: []byte(loaders + adapt(string(entry)))},
		"busy/secure/c/boot.cfg":  {Data: Wait("<'; halt; '>", 0, []string{device("dead"), device("live")})},
		"wrong/secure/c/boot.cfg": {Data: []byte("halt\n")},
		"live/secure/c/boot.cfg":  {Data: []byte(adapt(string(boot.Script(""))))},
	}); err != nil {
		t.Fatal(err)
	}
	emulator := exec.CommandContext(t.Context(), "grub-emu",
		"--root", "host", "--directory", dir, "--device-map", os.DevNull)
	emulator.Stdin, emulator.Env = strings.NewReader("halt\n"), []string{"TERM=dumb", "SDL_VIDEODRIVER=dummy"}
	out, err := emulator.CombinedOutput()
	all := "<" + strings.Join(args, "><") + ">"
	want := "<'; halt; '><it's; $root ><dead/k>" + all + "<live/k>" + all + "<live/i>"
	if got := strings.Join(regexp.MustCompile(`<.*>`).FindAllString(string(out), -1), ""); got != want {
		t.Errorf("got %s, %v\nwant %s\nGRUB wrote %q", got, err, want, out)
	}
}
