package overlay

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
)

const (
	unitsDir  = "/etc/systemd/system/"
	wantsDir  = unitsDir + "multi-user.target.wants/"
	firewalld = "firewalld.service"
)

// siteWithRoot returns siteWithImage, whose image is sound but for some files. Links are "-> TARGET".
func siteWithRoot(t *testing.T, image, overlay map[string]string, owned ...string) *Site {
	t.Helper()
	const lib = "/usr/lib/systemd/"
	files := map[string]string{
		"/sbin/init": "-> " + lib + "systemd", lib + "systemd": "x", lib + "systemd-udevd": "x", "/lib": "-> usr/lib",
		lib + "system/" + firewalld: "x", lib + "system/wicked.service": "x", wantsDir + "wicked.service": "-> /x",
	}
	maps.Copy(files, image)
	root := fstest.MapFS{}
	for name, text := range files {
		root[name[1:]] = &fstest.MapFile{Data: []byte(text)}
		if target, ok := strings.CutPrefix(text, "-> "); ok {
			root[name[1:]] = &fstest.MapFile{Data: []byte(target), Mode: fs.ModeSymlink}
		}
	}
	s := siteWithImage(t, overlay, owned...)
	s.ImageExcerpt = func(fleet.ImageRef) ([]byte, error) { return rootfs.Excerpt(root) }
	return s
}

func TestTheChecksOfImagesSeeOverlays(t *testing.T) {
	type files = map[string]string
	const (
		link, mask = `{{ softlink "/x" }}`, `{{ softlink "/dev/null" }}`
		zone       = "/etc/firewalld/zones/public.xml"
		ifcfg      = "/etc/sysconfig/network/ifcfg-ib0"
		containerd = "/etc/containerd/config.toml"
	)
	enabled := files{wantsDir + firewalld: "-> /x"}
	kubelet := files{
		"/usr/bin/kubelet": "x", "/usr/bin/containerd": "x", "/usr/bin/runc": "x", "/opt/cni/bin/loopback": "x",
		unitsDir + "kubelet.service": "x", wantsDir + "containerd.service": "-> /x",
	}
	for name, c := range map[string]struct {
		image, overlay files
		want           string
	}{
		"nothing":           {nil, files{"/x": "x"}, ""},
		"an image's flaw":   {enabled, files{"/x": "x"}, "n1: image debian: firewalld is enabled"},
		"enabled":           {nil, files{wantsDir + firewalld + ".ww": link}, "the overlay's " + wantsDir + firewalld},
		"enabled in /lib":   {nil, files{"/lib/systemd/system/a.target.wants/" + firewalld: "x"}, "site: firewalld is"},
		"masked":            {enabled, files{unitsDir + firewalld + ".ww": mask}, ""},
		"masked by nothing": {enabled, files{unitsDir + firewalld: ""}, ""},
		"opened":            {enabled, files{zone: `<port port="7602"/>`}, ""},
		"opened, rendered":  {enabled, files{zone + ".ww": `{{ .Id }} <port port="7602"/>`}, ""},
		"closed again": {
			files{wantsDir + firewalld: "-> /x", zone: `<port port="7602"/>`}, files{zone: "<zone/>"}, "overlay's " + zone,
		},
		"no network":          {nil, files{unitsDir + "wicked.service.ww": mask}, "site: the network service is masked"},
		"no udev":             {nil, files{unitsDir + "systemd-udevd.service": ""}, "site: units that a machine needs"},
		"unmasked":            {files{unitsDir + "getty.target": ""}, files{unitsDir + "getty.target.ww": "[Unit]"}, ""},
		"a disk":              {nil, files{"/etc/fstab": "UUID=1 /data xfs"}, "site: /etc/fstab names the disks"},
		"fstab is replaced":   {files{"/etc/fstab": "UUID=1 / xfs"}, files{"/etc/fstab": "a:/b /b nfs"}, ""},
		"a fixed address":     {nil, files{ifcfg: "IPADDR=10.2.0.1"}, "site: " + ifcfg + " has the fixed address"},
		"each node's address": {files{ifcfg: "IPADDR=10.2.0.1"}, files{ifcfg + ".ww": "IPADDR={{ .Ipaddr }}"}, ""},
		"each node's name":    {files{"/etc/nvme/hostnqn": "a"}, files{"/etc/nvme/hostnqn.ww": "{{ .Id }}"}, ""},
		"SELinux":             {nil, files{"/etc/selinux/config": "SELINUX=enforcing"}, "has no policy"},
		"containerd":          {kubelet, files{containerd: "x"}, "image debian: the kubelet uses the cgroup driver"},
		"containerd is set":   {kubelet, files{containerd + ".ww": "SystemdCgroup = true"}, ""},
	} {
		got := summary(check(t, newWorker(t), siteWithRoot(t, c.image, c.overlay), "n1"))
		if strings.Count(got, "warning n1") != min(1, len(c.want)) || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyNodesThatDifferAreCheckedApart(t *testing.T) {
	s := siteWithRoot(t, nil, map[string]string{
		wantsDir + firewalld:                   "x",
		"/etc/sysconfig/network/ifcfg-ib0.ww":  "IPADDR={{ .NetDevs.default.Ipaddr }}",
		"/etc/firewalld/zones/public.xml.ww":   `{{ if .Tags.open }}7602{{ else }}none{{ end }}`,
		"/etc/systemd/system/name.service.ww":  "{{ .Id }}",
		"/etc/systemd/system/other.service.ww": "[Unit]",
	})
	for _, name := range []string{"n2", "n3", "n4", "n5"} {
		s = withNode(t, s, name, func(n *fleet.Node) {
			n.Image = fleet.ImageRef{Name: "debian"}
			n.Tags = map[string]string{"open": map[string]string{"n3": "yes"}[name]}
		})
	}
	read, reads := s.ImageExcerpt, 0
	s.ImageExcerpt = func(image fleet.ImageRef) ([]byte, error) { reads++; return read(image) }
	got := slices.DeleteFunc(Flaws(s, []string{"n2", "n3", "n4", "n5"}), func(f Finding) bool { return !f.Flaw })
	if len(got) != 1 || fleet.NodeRange(got[0].Nodes) != "nodes n[2,4-5]" {
		t.Errorf("got %v, want a flaw of all nodes but n3", got)
	}
	if reads > 3 { // n4 and n5 have no interfaces
		t.Errorf("the image was looked at %d times, want once for each kind of node", reads)
	}
}

func TestANewNodeIsNotWarnedOfAKnownFlawOfItsImage(t *testing.T) {
	before := siteWithRoot(t, map[string]string{wantsDir + firewalld: "-> /x"}, map[string]string{"/x": "x"})
	p := Proof{Before: before, After: withNode(t, before, "n9", func(*fleet.Node) {}), Nodes: []string{"n9"}}
	if got, err := newChecker(t).Prove(t.Context(), p, func(int, int) {}); err != nil || len(got) > 0 {
		t.Errorf("got %s, %v; want nothing", summary(got), err)
	}
}

func TestAnImageThatCannotBeReadIsNotTakenForSound(t *testing.T) {
	s := siteWithImage(t, map[string]string{"/x": "x"})
	s.ImageExcerpt = func(fleet.ImageRef) ([]byte, error) { return nil, errors.New("no such blob") }
	if got := check(t, newWorker(t), s, "n1"); len(got) != 1 || !got[0].Unavailable || got[0].Level != Warning {
		t.Errorf("got %s, want a warning that it cannot be checked", summary(got))
	}
}

func TestOwnersAreFoundOutsideOfEtc(t *testing.T) {
	type files = map[string]string
	for name, c := range map[string]struct {
		image files
		want  string
	}{
		"altfiles":   {files{"/etc/nsswitch.conf": "passwd: altfiles", "/usr/lib/passwd": "munge:x:990:"}, ""},
		"extrausers": {files{"/etc/nsswitch.conf": "passwd: extrausers", "/var/lib/extrausers/passwd": "munge:x:9:"}, ""},
		"a record": {files{
			"/etc/nsswitch.conf": "passwd: systemd", "/usr/lib/userdb/munge.user": `{"userName": "munge", "uid": 990}`,
		}, ""},
		"sysusers":  {files{"/usr/lib/sysusers.d/a.conf": "u munge 990"}, ""},
		"no number": {files{"/usr/lib/sysusers.d/a.conf": "u munge -"}, "run in the image: systemd-sysusers"},
	} {
		s := siteWithRoot(t, c.image, files{"/x": "x", slurmConfFile: "SlurmUser=munge\n"}, "/x=munge:")
		got := summary(check(t, newWorker(t), s, "n1"))
		if strings.Count(got, "\n") != min(1, len(c.want)) || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
