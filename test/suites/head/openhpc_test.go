//go:build system

package head

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// openHPCHead writes the disk of a head node into the working directory. It takes a script of testdata, the head
// node's address, the name of the site's image, and a root filesystem for it. Only munge has another id in the image.
const openHPCHead = `image=srv/warewulf/chroots/$2/rootfs
	mkdir -p etc/munge "${image%/*}"
	cp -a "$3" "$image"
	for root in . "$image"; do
		install -D -m 644 /dev/null "$root/usr/share/zoneinfo/Asia/Tokyo"
		printf '%s\n' root:x:0:0::/root:/bin/sh munge:x:981:981::/: slurm:x:202:202::/: >"$root/etc/passwd"
		printf '%s\n' root:x:0: munge:x:981: slurm:x:202: >"$root/etc/group"
	done
	sed -i s/981/990/g "$image/etc/passwd" "$image/etc/group"
	echo mia:x:2000:2000::/home/mia:/bin/sh >>etc/passwd
	echo head1 >etc/hostname
	ln -s ../usr/share/zoneinfo/Asia/Tokyo etc/localtime
	head -c 64 /dev/urandom >etc/munge/munge.key
	sh "$0" "$1"`

// importOpenHPC imports a made-up site. It returns the disk of its head node, and all that the import has printed.
func (h *head) importOpenHPC(t *testing.T, script, address, image string) (disk, said string) {
	t.Helper()
	script = lab.RepositoryPath("test/suites/head/testdata/" + script)
	write := exec.Command("sh", "-ec", openHPCHead, script, address, image, smallRoot(t))
	write.Dir = t.TempDir()
	if out, err := write.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return write.Dir, h.says(t, "import", "warewulf", write.Dir, "--yes")
}

// TestSitesOfOpenHPC imports a site of each recipe's shape, and takes the munge key out of its overlay as
// docs/how-to/from-openhpc.md does. TestOpenHPC of the suite e2e boots a node.
func TestSitesOfOpenHPC(t *testing.T) {
	for name, c := range map[string]struct {
		script, address, image, profile, overlay string
		hasSecondServer                          bool
		want                                     map[string]string // a part of each file, or of its link
	}{
		"OpenHPC 3, from another machine": {
			"openhpc3.sh", "10.77.0.9", "rocky-9.4", "default", "generic", true,
			map[string]string{
				"/etc/fstab":            "10.77.0.9:/home /home nfs",
				"/etc/hosts":            "10.77.0.9 head1",
				"/etc/chrony.conf":      "server 10.77.0.9 iburst",
				"/etc/sysconfig/slurmd": "--conf-server 10.77.0.9",
				"/etc/passwd":           "mia:x:2000:",
			},
		},
		"OpenHPC 4, on its head node": {
			"openhpc4.sh", "10.77.0.1", "rocky", "nodes", "nodeconfig", false,
			map[string]string{
				"/etc/fstab":            "warewulf:/home /home nfs",
				"/etc/hosts":            "10.77.0.1\twarewulf",
				"/etc/chrony.conf":      "server 10.77.0.1 iburst",
				"/etc/sysconfig/slurmd": "--conf-server 10.77.0.1",
				"/etc/passwd":           "mia:x:2000:",
				"/etc/localtime":        "Asia/Tokyo",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHead(t)
			disk, said := h.importOpenHPC(t, c.script, c.address, c.image)
			if !strings.Contains(said, "the user munge has the uid 990 in the image and 981 in") {
				t.Errorf("the import does not name the ids of munge:\n%s", said)
			}
			if got := strings.Contains(said, "two servers would answer"); got != c.hasSecondServer {
				t.Errorf("the import warns of two servers: got %t, want %t\n%s", got, c.hasSecondServer, said)
			}
			const key = "/etc/munge/munge.key"
			h.samara(t, "secret", "set", key, disk+key)
			h.samara(t, "profile", "set", c.profile, "--add-runtime-overlay", "munge")
			h.samara(t, "overlay", "delete", c.overlay, key, filepath.Dir(key), "--yes")

			var all fleet.NodeFiles
			if err := h.Ask(t.Context(), &all, "overlay", "render", "n1"); err != nil {
				t.Fatal(err)
			}
			files := map[string]fleet.NodeFile{}
			for _, f := range all.Files {
				files[f.Path] = f
			}
			if file, dir := files[key], files[filepath.Dir(key)]; file.Owner != "munge" || dir.Owner != "" {
				t.Errorf("the key belongs to %q and its directory to %q, want munge and the image's owner",
					file.Owner, dir.Owner)
			}
			for path, want := range c.want {
				got := files[path].Target
				if got == "" {
					got = h.samara(t, "overlay", "render", "n1", path)
				}
				if !strings.Contains(got, want) {
					t.Errorf("%s is %q, want %q in it", path, got, want)
				}
			}
		})
	}
}

// TestEditsOfAnOpenHPCImage changes an imported image by scripts, and gives it another id for slurm.
func TestEditsOfAnOpenHPCImage(t *testing.T) {
	h := newHead(t)
	disk, _ := h.importOpenHPC(t, "openhpc4.sh", "10.77.0.1", "rocky")
	runScript := func(script string, flags ...string) (string, error) {
		cmd := h.Command(append([]string{"image", "exec", "rocky", "--script", "-"}, flags...)...)
		cmd.Stdin = strings.NewReader(script)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	out, err := runScript("echo lost >/etc/lost\nsed -i s/a/b/ /etc/nosuch\necho lost >/etc/later\n")
	if err == nil || !strings.Contains(out, "the command failed with status 1") {
		t.Errorf("a script whose second edit fails: %v: %s", err, out)
	}
	if out, err := runScript("echo server ${sms_ip} >/etc/lost\n"); err == nil || !strings.Contains(out, "sms_ip: ") {
		t.Errorf("a script with a variable that is not set: %v: %s", err, out)
	}
	// The cat would consume the rest of a script that the shell read from its input.
	edits := "echo one >/etc/edits\ncat\n" + strings.Repeat("# a comment\n", 1000) + "cp /head/etc/hostname /etc/head\n"
	if out, err := runScript(edits, "--bind", disk+":/head:ro"); !strings.Contains(out, "added image rocky:2:") {
		t.Fatalf("want version 2 from a script with several edits; got %v: %s", err, out)
	}
	check := textFile(t, "cat /etc/edits /etc/head\ntest ! -e /etc/lost\ntest ! -e /etc/later\n")
	if got := h.samara(t, "image", "exec", "rocky", "--script", check); got != "one\nhead1\n" {
		t.Errorf("the edited files have %q, want both edits", got)
	}

	// Each way to give nodes a version names an id that differs from the head node's.
	const warning = "the user slurm has the uid 64030 in the image and 202 in"
	if out, err := runScript("sed -i s/202/64030/ /etc/passwd"); !strings.Contains(out, warning) {
		t.Errorf("image exec: want %q; got %v: %s", warning, err, out)
	}
	if out := h.says(t, "image", "promote", "rocky:2"); strings.Contains(out, "the user ") {
		t.Errorf("going back repeats warnings: %s", out)
	}
	h.samara(t, "image", "copy", "rocky:3", "other")
	for _, command := range []string{
		"image promote rocky:3", "image copy other rocky", "node set n1 --image rocky:3", "rollout start rocky:3 n1",
	} {
		if out := h.says(t, strings.Fields(command+" --dry-run")...); !strings.Contains(out, warning) {
			t.Errorf("%s: want %q; got %s", command, warning, out)
		}
	}

	h.followsWwctlHints(t)
}

// followsWwctlHints runs the commands that Samara suggests in place of those of wwctl for users and overlays.
func (h *head) followsWwctlHints(t *testing.T) {
	hint := func(command string) string { return h.fails(t, strings.Fields(command)...) }
	for user, command := range map[string]string{"ada": "image syncuser rocky", "bob": "overlay build"} {
		passwd := textFile(t, user+":x:2001:2001::/home/"+user+":/bin/sh\n")
		h.try(t, hint(command), "samara secret set /etc/passwd", passwd)
		if got := h.samara(t, "overlay", "render", "n1", "/etc/passwd"); !strings.Contains(got, user+":x:2001:") {
			t.Errorf("after the hint of %s, /etc/passwd lacks %s:\n%s", command, user, got)
		}
	}
	h.try(t, hint("overlay import --parents nodeconfig /etc/subgid"), "samara overlay import FILE OVERLAY PATH",
		"FILE="+textFile(t, "bob:165536:65536\n"), "OVERLAY=nodeconfig", "PATH=/etc/subgid")
	h.try(t, hint("overlay list nodeconfig"), "samara overlay show OVERLAY", "OVERLAY=nodeconfig", "/etc/subgid")
	h.try(t, hint("overlay show --render n1"), "samara overlay render NODE PATH", "NODE=n1", "PATH=/etc/subgid")
	h.try(t, hint("image shell rocky --node n1"), "samara overlay render NODE", "NODE=n1")
}

// textFile returns the path of a new file with a text.
func textFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "text")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}
