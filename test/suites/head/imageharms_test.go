//go:build system

package head

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// shellRoot writes a root filesystem with busybox, whose kernel is only the header of one.
const shellRoot = `mkdir -p bin sbin boot etc/munge etc/ssh lib/modules/6.1.0 dev proc root run sys tmp
	chmod 755 .
	cp "$(command -v busybox)" bin/busybox
	for name in bin/sh bin/true sbin/init; do ln -s /bin/busybox $name; done
	put() { printf "$2" | dd of=boot/vmlinuz-6.1.0 bs=1 seek=$(($1)) conv=notrunc status=none; }
	put 0x202 HdrS; put 0x236 '\001'; put 0x20e '\000\010'; put 0xa00 '6.1.0 (a@b)'; put 0xfff '\000'
	: >lib/modules/6.1.0/modules.dep
	printf '%s.ko\n' squashfs overlay loop >lib/modules/6.1.0/modules.builtin`

// newShellRoot returns a directory with shellRoot, in which a script has run.
func newShellRoot(t *testing.T, script string) string {
	t.Helper()
	write := exec.Command("sh", "-ec", shellRoot+"\n"+script)
	write.Dir = t.TempDir()
	if out, err := write.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return write.Dir
}

// typed runs the command line with a terminal as its input, on which some lines are waiting.
func (h *head) typed(t *testing.T, lines string, args ...string) string {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer master.Close()
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err != nil || unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0) != nil {
		t.Fatalf("cannot unlock a terminal: %v", err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	if _, err := master.WriteString(lines); err != nil {
		t.Fatal(err)
	}
	cmd := h.Command(args...)
	cmd.Stdin = terminal
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("samara %v: %v: %s", args, err, out)
	}
	return string(out)
}

// wantSecret checks whether any file of a version has the word that all secrets of these tests contain.
func (h *head) wantSecret(t *testing.T, version string, want bool) {
	t.Helper()
	if got := strings.Contains(h.samara(t, "image", "export", version, "-"), "Zq7hidden"); got != want {
		t.Errorf("%s has a secret: %t, want %t", version, got, want)
	}
}

func TestImagesPublishNoSecretAndDropNoEdit(t *testing.T) {
	h := newHead(t)
	const refusal = "every machine on the boot network can read, in /etc/munge/munge.key"
	root := newShellRoot(t, `echo Zq7hidden >etc/munge/munge.key; echo Zq7hidden host >etc/ssh/ssh_host_rsa_key
		echo 'root:$6$a$Zq7hidden:1:' >etc/shadow`)

	t.Log("an import")
	h.refused(t, 2, refusal, "image", "import", root, "os")
	if files := h.blobs(t); len(files) > 0 {
		t.Errorf("a refused import has stored %q", files)
	}
	h.prints(t, "added image os:1", "image", "import", root, "os", "--remove-secrets")
	h.wantSecret(t, "os:1", false)
	h.refused(t, 2, "add --remove-secrets", "image", "import", root, "os", "--stage")
	if out := h.typed(t, "n\ny\n", "image", "import", root, "os"); !strings.Contains(out, refusal) {
		t.Errorf("the terminal does not show what would be exposed: %s", out)
	}
	h.wantSecret(t, "os:2", false)
	h.hasProblem(t, "can read the secrets", false)

	t.Log("an edit and a copy")
	edit := []string{"--", "sh", "-c", "echo Zq7hidden >/etc/munge/munge.key"}
	h.refused(t, 2, refusal, append([]string{"image", "exec", "os"}, edit...)...)
	h.typed(t, "y\n", append([]string{"image", "exec", "os"}, edit...)...)
	h.wantSecret(t, "os:3", true)
	h.prints(t, "added image os:4", "image", "exec", "os", "--", "sh", "-c", ": >/etc/motd")
	h.refused(t, 2, refusal, "image", "copy", "os", "other")
	h.prints(t, "harm (--expose-secrets)", "image", "copy", "os", "other", "--dry-run")

	t.Log("the problem and its fix")
	h.hasProblem(t, "can read the secrets in /etc/munge/munge.key of image os:3, os:4", true)
	h.try(t, h.prints(t, "can read the secrets", "status"), "samara image exec os:4 --remove-secrets -- true")
	h.wantSecret(t, "os:5", false)
	for _, version := range []string{"os:3", "os:4"} {
		h.prints(t, "samara image delete "+version, "status")
		h.samara(t, "image", "delete", version, "--yes")
	}
	h.hasProblem(t, "can read the secrets", false)

	t.Log("two edits at once")
	slow := h.Command("image", "exec", "os", "--", "sh", "-c", "echo running; read -r _ || : >/slow")
	var said strings.Builder
	slow.Stderr = &said
	input, _ := slow.StdinPipe() // Start would fail, too
	output, _ := slow.StdoutPipe()
	if err := slow.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		t.Errorf("%q, %v", line, err)
	}
	h.samara(t, "image", "exec", "os", "--", "sh", "-c", ": >/fast")
	_ = input.Close()
	if err := slow.Wait(); err == nil || !strings.Contains(said.String(), "lacks the changes of os:6") {
		t.Errorf("the slower edit: %v: %s", err, &said)
	}
	h.samara(t, "image", "exec", "os", "--", "sh", "-c", "test -e /fast")
	h.try(t, said.String(), "samara image promote os:7")
	h.samara(t, "image", "exec", "os", "--", "sh", "-c", "test -e /slow")
	h.refused(t, 1, "only staged as os:8", "image", "exec", "os:6", "--", "sh", "-c", ": >/old")
	h.samara(t, "image", "exec", "os:6", "--drop-changes", "--", "sh", "-c", ": >/old")
	h.samara(t, "image", "exec", "os", "--", "sh", "-c", "test -e /old")
}
