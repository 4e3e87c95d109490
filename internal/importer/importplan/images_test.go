package importplan

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/importer/xcat"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		must(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)))
	}
}

// bootable are the files that no list excludes.
var bootable = map[string]string{
	"boot/vmlinuz-6.1": "", "boot/config-6.1": "", "boot/efi/EFI/os/shimx64.efi": "", "sbin/init": "",
	"usr/lib/modules/6.1/modules.dep": "",
}

// warewulfImage returns the image of a site of some release, which has bootable, and further files.
func warewulfImage(t *testing.T, release, excludes string, files map[string]string) migrate.Image {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"etc/warewulf/nodes.conf": "nodes: {n1: {image name: os}}"})
	for _, some := range []map[string]string{bootable, files, {"etc/warewulf/excludes": excludes}} {
		writeFiles(t, dir+"/var/lib/warewulf/chroots/os/rootfs", some)
	}
	site, err := warewulf.Read(dir, release)
	must(t, err)
	return site.Images[0]
}

// xcatImage is warewulfImage for xCAT. The list "more" excludes /opt.
func xcatImage(t *testing.T, exlist string, files map[string]string) migrate.Image {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"exlist": exlist, "more": "./opt*\n"})
	writeFiles(t, dir+"/rootimg", bootable)
	writeFiles(t, dir+"/rootimg", files)
	site, err := xcat.Read([]string{"-"}, strings.NewReader(fmt.Sprintf(
		"clustersite:\ntimezone=Asia/Tokyo\nos:\nrootimgdir=%s\nexlist=%[1]s/exlist\nn1:\nprovmethod=os\n", dir)))
	must(t, err)
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
	must(t, err)
	_, images, _ := site.Edit(state, nil)
	return images[0]
}

func TestImagesLackWhatTheSiteExcludes(t *testing.T) {
	const tokyo, seoul = "usr/share/zoneinfo/Asia/Tokyo", "usr/share/zoneinfo/Asia/Seoul"
	files := map[string]string{"boot/initrd": "", "opt/a/x": "", "opt/b.log": "", "top": "", tokyo: "", seoul: ""}
	for name, c := range map[string]struct{ system, list, want string }{
		"a directory":                {"4.6", "/boot/\n/usr/lib\n", "boot/initrd"},
		"what is in a directory":     {"4.5", "/opt/*", "opt/a opt/a/x opt/b.log"},
		"a star is for one level":    {"4.7", "/*.log\n/*/x\n/*/*/x", "opt/a/x"},
		"a file at the top":          {"4.6", "/top\n# /opt\n[", ""},
		"a slash at the end":         {"4.4", "/boot/\n./top", "top"},
		"a release that ignores it":  {"4.3", "/opt/*", ""},
		"xCAT: a prefix":             {"xcat", "./boot*\n./usr/lib* # comment\n-./to?", "boot/initrd top"},
		"xCAT: a star is for all":    {"xcat", "*.log\n./*/[!a-w]", "opt/a/x opt/b.log"},
		"xCAT: a directory alone":    {"xcat", "./opt\n/top", ""},
		"xCAT: an exception":         {"xcat", "+./opt/a/*\n./opt*", "opt/b.log"},
		"xCAT: another file":         {"xcat", "#INCLUDE:more#", "opt/a opt/a/x opt/b.log"},
		"xCAT: the site's time zone": {"xcat", "./usr/share/zoneinfo*", seoul},
		"xCAT: a loop":               {"xcat", "#INCLUDE:exlist#\n./top", "top"},
	} {
		image := xcatImage(t, c.list, files)
		if c.system != "xcat" {
			image = warewulfImage(t, c.system, c.list, files)
		}
		tree, _, err := ReadImage(t.Context(), image)
		must(t, err)
		all := slices.AppendSeq(slices.AppendSeq([]string{"opt/a"}, maps.Keys(files)), maps.Keys(bootable))
		slices.Sort(all)
		if got := strings.Join(slices.DeleteFunc(all, tree.Has), " "); got != c.want {
			t.Errorf("%s: the image lacks %q, want %q", name, got, c.want)
		}
	}
}

func TestSecretsInImagesAreHarms(t *testing.T) {
	for name, c := range map[string]struct {
		file, excludes string
		harms          int
	}{
		"munge":           {"etc/munge/munge.key", "", 1},
		"an excluded key": {"etc/munge/munge.key", "/etc/munge/*", 0},
		"a host key":      {"etc/ssh/ssh_host_rsa_key", "", 0},
	} {
		p := Plan{Images: []migrate.Image{warewulfImage(t, "", c.excludes, map[string]string{c.file: "key"})}}
		harms, err := p.CheckImages(t.Context())
		must(t, err)
		if len(harms) != c.harms || strings.Count(fmt.Sprint(harms), "in /"+c.file) != c.harms {
			t.Errorf("%s: got %v, want %d harms that name the file", name, harms, c.harms)
		}
	}
}
