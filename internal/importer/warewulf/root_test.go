package warewulf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestReadFindsFilesAndImages reads sites on a mounted disk, by each directory that people may give.
func TestReadFindsFilesAndImages(t *testing.T) {
	const nodes = "nodes: {n1: {image name: rocky}}"
	for about, c := range map[string]struct {
		files map[string]string // by path; links are "-> TARGET"
		dirs  []string
		image string // directory on the disk
	}{
		"a package": {
			map[string]string{"etc/warewulf/nodes.conf": nodes, "var/lib/warewulf/chroots/rocky/rootfs/x": ""},
			[]string{"", "etc", "etc/warewulf"}, "var/lib/warewulf/chroots/rocky/rootfs"},
		"built from source": {
			map[string]string{"usr/local/etc/warewulf/nodes.conf": nodes, "var/local/warewulf/chroots/rocky/rootfs/x": ""},
			[]string{"", "usr/local", "usr/local/etc/warewulf"}, "var/local/warewulf/chroots/rocky/rootfs"},
		"with a prefix": {
			map[string]string{"opt/ww/etc/warewulf/nodes.conf": nodes, "opt/ww/var/warewulf/chroots/rocky/rootfs/x": ""},
			[]string{"", "opt/ww", "opt/ww/etc/warewulf"}, "opt/ww/var/warewulf/chroots/rocky/rootfs"},
		"images elsewhere": {
			map[string]string{"opt/ww/etc/warewulf/nodes.conf": nodes, "opt/ww/etc/warewulf/warewulf.conf": "paths: {wwchrootdir: /data/images}", "data/images/rocky/rootfs/x": ""},
			[]string{"", "opt/ww"}, "data/images/rocky/rootfs"},
		"relative links": {
			map[string]string{"etc/warewulf": "-> ../disk/etc", "disk/etc/nodes.conf": nodes, "var/lib/warewulf": "-> ../../disk/var", "disk/var/chroots/rocky/rootfs/x": ""},
			[]string{"", "etc/warewulf"}, "disk/var/chroots/rocky/rootfs"},
		"absolute links": {
			map[string]string{"etc/warewulf": "-> /shared/etc", "shared/etc/nodes.conf": nodes, "var/lib/warewulf/chroots/rocky": "-> /shared/rocky", "shared/rocky/rootfs/x": ""},
			[]string{"", "etc"}, "shared/rocky/rootfs"},
	} {
		t.Run(about, func(t *testing.T) {
			disk := t.TempDir()
			writeFile(t, filepath.Join(disk, "usr/bin/sh"), "")
			for name, text := range c.files {
				name = filepath.Join(disk, name)
				if target, isLink := strings.CutPrefix(text, "-> "); !isLink {
					writeFile(t, name, text)
				} else if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
					t.Fatal(err)
				} else if err := os.Symlink(target, name); err != nil {
					t.Fatal(err)
				}
			}
			for _, dir := range c.dirs {
				site, err := Read(filepath.Join(disk, dir), "")
				if err != nil {
					t.Errorf("%q: %v", dir, err)
				} else if want := filepath.Join(disk, c.image); len(site.Images) != 1 || site.Images[0].Path != want {
					t.Errorf("%q: images %v, want one at %s", dir, site.Images, want)
				}
			}
		})
	}
}

func TestReadTakesALinkToTheDisk(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "disk/usr/bin/sh"), "")
	writeFile(t, filepath.Join(dir, "disk/etc/warewulf/nodes.conf"), "nodes: {n1: {image name: rocky}}")
	writeFile(t, filepath.Join(dir, "disk/var/lib/warewulf/chroots/rocky/rootfs/x"), "")
	link := filepath.Join(dir, "link")
	if err := os.Symlink("disk", link); err != nil {
		t.Fatal(err)
	}
	site, err := Read(link, "")
	if err != nil {
		t.Fatal(err)
	}
	want := filepath.Join(link, "var/lib/warewulf/chroots/rocky/rootfs")
	if len(site.Images) != 1 || site.Images[0].Path != want {
		t.Errorf("images %v, want one at %s", site.Images, want)
	}
}

func TestReadErrors(t *testing.T) {
	for about, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"no site":       {map[string]string{"x": ""}, "no nodes.conf"},
		"two sites":     {map[string]string{"etc/warewulf/nodes.conf": "", "opt/ww/etc/warewulf/nodes.conf": ""}, "want one of /etc/warewulf, /opt/ww/etc/warewulf"},
		"syntax":        {map[string]string{"nodes.conf": "nodes:\n\tn1: {}\n"}, "nodes.conf:2:1: "},
		"server syntax": {map[string]string{"nodes.conf": "", "warewulf.conf": "ipaddr: ["}, "warewulf.conf:1:"},
	} {
		disk := t.TempDir()
		writeFile(t, filepath.Join(disk, "usr/bin/sh"), "")
		for name, text := range c.files {
			writeFile(t, filepath.Join(disk, name), text)
		}
		if _, err := Read(disk, ""); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %s", about, err, c.want)
		}
	}
}
