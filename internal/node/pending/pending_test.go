package pending

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/bootline"
	"github.com/samara-hpc/samara/internal/config/fieldtag"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A lab has one running node with the profile "base".
type lab struct {
	t      testing.TB
	state  fleet.State
	name   string
	boot   fleet.Boot
	legacy bool // a controller of an earlier release enrolls its boots
	cache  Cache
}

func newLab(t testing.TB, legacy bool) *lab {
	blob := fleet.Blob{Digest: fleet.Digest{2}, Size: 1}
	version := fleet.ImageVersion{Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Arch: "amd64"}
	version.KernelRelease, version.Kernels = "6.12", []fleet.Kernel{{Name: "6.6", Kernel: blob, Initramfs: blob}}
	base := fleet.Profile{Name: "base", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "rocky"}}}
	n := fleet.Node{Name: "n1", Profiles: []string{"base"}}
	n.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 1}, IP: netip.MustParseAddr("10.0.0.11")}}
	l := &lab{t: t, name: n.Name, legacy: legacy, state: statetest.Cluster(t,
		&fleet.AddImageVersion{Image: "rocky", Holders: []string{"head1"}, Version: version},
		fleet.Edit{Puts: []fleet.Object{{Profile: &base}, {Node: &n}}})}
	l.reboot()
	return l
}

// inBothLabs runs a test for a boot with a digest, and for one without.
func inBothLabs(t *testing.T, name string, test func(*testing.T, *lab)) {
	for _, legacy := range []bool{false, true} {
		t.Run(fmt.Sprintf("%s/legacy=%t", name, legacy), func(t *testing.T) { test(t, newLab(t, legacy)) })
	}
}

func (l *lab) apply(commands ...fleet.Command) {
	l.t.Helper()
	l.state = statetest.Apply(l.t, l.state, commands...)
}

// set changes fields of the node, each given as PATH=VALUE.
func (l *lab) set(fields ...string) {
	l.t.Helper()
	n, _ := l.state.Node(l.name)
	for _, field := range fields {
		path, value, _ := strings.Cut(field, "=")
		if err := n.Set(path, value); err != nil {
			l.t.Fatal(err)
		}
	}
	l.apply(fleet.Put(n))
}

func (l *lab) setCluster(change func(*fleet.ClusterSettings)) {
	cluster, _ := l.state.Cluster()
	settings := cluster.Settings()
	change(&settings)
	l.apply(fleet.Edit{Puts: []fleet.Object{{Cluster: &settings}}})
}

func (l *lab) target() (Target, fleet.Node) {
	l.t.Helper()
	n, _ := l.state.Resolve(l.name)
	image, version, err := l.state.BootVersion(n)
	if err != nil {
		l.t.Fatal(err)
	}
	return Target{l.state, l.state.For(l.name), fleet.ImageRef{Name: image, Version: version.Number}}, n
}

func (l *lab) reboot() { l.enroll(nil, "") }

func (l *lab) enroll(kernel *fleet.RunningKernel, kept fleet.SettingsDigest) {
	target, n := l.target()
	l.boot = fleet.Boot{ID: l.boot.ID + "b", Node: l.name, EnrolledAs: l.name, Image: target.Image}
	l.boot.Files.System.Revision = target.Config.Revision()
	if !l.legacy {
		l.boot.Settings = target.Digest(n, kernel, kept)
	}
}

// want compares the reasons of a controller that has run all the time, and of one that has just started.
func (l *lab) want(when, want string) {
	l.t.Helper()
	target, n := l.target()
	for _, got := range [][]string{l.cache.Reasons(l.state, l.name, l.boot, target.Image), target.Reasons(n, l.boot)} {
		if strings.Join(got, " ") != want {
			l.t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
}

// examples has a value for each field that can take neither one from its tags nor that of its kind.
var examples = map[string]string{
	"primary_network": "default", "image": "debian", "kernel_version": "6.6", "init": "/bin/other",
	"system_overlays": "munge", "check_timeout": "1m", "scratch": "nvme", "swap": "1GiB", "cache": "nvme",
	"cache_size": "20GiB", "interfaces.*.type": "ethernet",
	"interfaces.*.ip6": "fd00::1", "interfaces.*.gateway6": "fd00::2", "interfaces.*.mtu": "9000",
	"bmc.address": "10.0.0.201", "filesystems.*.path": "/data", "filesystems.*.format": "xfs",
	"raid.*.disks": "nvme", "raid.*.devices": "/dev/sdb /dev/sdc",
	"disks.*.partitions.*.type_guid": someGUID, "disks.*.partitions.*.guid": someGUID, "filesystems.*.uuid": someGUID,
}

const someGUID = "0fc63daf-8483-4772-8e79-3d69d8477de4"

// example returns PATH=VALUE for a field.
func example(f fleet.Field) string {
	ofKind := map[fleet.FieldKind]string{
		fleet.KindText: "text", fleet.KindNumber: "8", fleet.KindBool: "true", fleet.KindList: "word",
		fleet.KindAddress: "10.0.0.99", fleet.KindNetmask: "255.255.255.0", fleet.KindMAC: "02:00:00:00:00:99",
	}
	first, _, _ := strings.Cut(f.Path, ".")
	item := map[string]string{"interfaces": "default", "disks": "/dev/sda", "filesystems": "/dev/sdb1"}[first]
	value := cmp.Or(examples[f.Path], exampleInTags(f), ofKind[f.Kind])
	return fleet.FieldPath(f, cmp.Or(item, "one"), "two") + "=" + value
}

// exampleInTags returns a word that a field takes and that is not its default, or "".
func exampleInTags(f fleet.Field) string {
	words := cmp.Or(fieldtag.ByPath("values")[f.Path], fieldtag.ByPath("suggest")[f.Path])
	if f.Kind == fleet.KindBool {
		words = "true,false"
	}
	for word := range strings.SplitSeq(words, ",") {
		if word != defaults[f.Path] {
			return word
		}
	}
	return ""
}

func TestEverySettingThatNeedsARebootIsAReason(t *testing.T) {
	for _, f := range fleet.Fields() {
		if f.Needs != fleet.NeedsReboot && !IsWrittenToBMC(f.Path) || f.Path == "netboot" {
			continue // netboot chooses the boot server, and changes nothing on the node
		}
		inBothLabs(t, f.Path, func(t *testing.T, l *lab) {
			l.apply(fleet.EnableDisks{Enabled: true})
			l.setCluster(func(s *fleet.ClusterSettings) { s.BMCWrite = new(true) })
			l.set(fmt.Sprintf("bmc.write=%t", f.Path != "bmc.write"))
			l.reboot()
			before, reason := l.state.Revision(), reasonOf(f)
			if !strings.HasPrefix(f.Path, reason) || !slices.Contains(AllReasons(), reason) {
				t.Fatalf("the reason is %q", reason)
			}
			if f.Path == "interfaces.*.gateway" { // it replaces that of the network
				reason += " network"
			}
			l.set(example(f))
			l.want("after "+example(f), reason)
			back, err := l.state.Rollback(before)
			if err != nil {
				t.Fatal(err)
			}
			l.apply(back)
			l.want("after it was changed back", "")
			l.set(example(f))
			l.reboot()
			l.want("after a reboot", "")
		})
	}
}

func TestChangesBesideTheNodesOwnSettings(t *testing.T) {
	setNetwork := func(change func(*fleet.Network)) func(*lab) {
		return func(l *lab) {
			n, _ := l.state.Network("boot")
			change(&n)
			l.apply(fleet.Edit{Puts: []fleet.Object{{Network: &n}}})
		}
	}
	setCluster := func(change func(*fleet.ClusterSettings)) func(*lab) {
		return func(l *lab) { l.setCluster(change) }
	}
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA admin"
	address := netip.MustParseAddr("10.0.0.254")
	pool := fleet.Range{First: address, Last: address}
	for name, c := range map[string]struct {
		change func(*lab)
		want   string
	}{
		"a profile": {func(l *lab) {
			p, _ := l.state.Profile("base")
			p.KernelArgs = []string{"nosmt"}
			l.apply(fleet.Edit{Puts: []fleet.Object{{Profile: &p}}})
		}, "kernel_args"},
		"a new image version": {func(l *lab) {
			_, v, _ := l.state.ImageVersion(l.boot.Image)
			v.KernelRelease, v.Root.Digest = "6.18", fleet.Digest{3}
			l.apply(&fleet.AddImageVersion{Image: "rocky", Holders: []string{"head1"}, Version: v})
		}, "image"},
		"a new name": {func(l *lab) {
			n, _ := l.state.Node(l.name)
			n.Name, l.name = "login1", "login1"
			l.apply(fleet.Edit{Puts: []fleet.Object{{Node: &n}}, Deletes: []fleet.Ref{{Kind: "node", Name: "n1"}}})
		}, "name"},
		"files of system overlays":  {func(l *lab) { l.boot.Files.Needs = fleet.NeedsReboot }, "system_overlays"},
		"files of runtime overlays": {func(l *lab) { l.boot.Files.Needs = fleet.NeedsRefresh }, ""},
		"a gateway":                 {setNetwork(func(n *fleet.Network) { n.Gateway = address }), "network"},
		"a name server":             {setNetwork(func(n *fleet.Network) { n.DNS = []netip.Addr{address} }), "network"},
		"a domain":                  {setNetwork(func(n *fleet.Network) { n.Domain = "hpc" }), "network"},
		"a pool":                    {setNetwork(func(n *fleet.Network) { n.Discovery = pool }), ""},

		"DNS":   {setCluster(func(s *fleet.ClusterSettings) { s.DNS.Serve = new(true) }), "dns.serve"},
		"a key": {setCluster(func(s *fleet.ClusterSettings) { s.AuthorizedKeys = []string{key} }), "authorized_keys"},
		"BMCs":  {setCluster(func(s *fleet.ClusterSettings) { s.BMCWrite = new(true) }), "bmc.user bmc.write"},
		"disks": {func(l *lab) { l.apply(fleet.EnableDisks{Enabled: true}) }, "scratch"},

		"settings that are off":     {func(l *lab) { l.set("scratch=all", "bmc.user=other") }, ""},
		"settings without a reboot": {func(l *lab) { l.set("tags.a=b", "rack=r1", "interfaces.default.aliases=a") }, ""},
		"the defaults":              {func(l *lab) { l.set("init=/sbin/init", "secure_boot=false", "hardware.gpus=0") }, ""},
		"the version that it runs":  {func(l *lab) { l.set("image=rocky:1", "kernel_version=6.12") }, ""},
	} {
		inBothLabs(t, name, func(_ *testing.T, l *lab) {
			l.set("scratch=nvme", "bmc.write=true", "bmc.user=admin")
			l.reboot()
			l.want("before", "")
			c.change(l)
			l.want("after the change", c.want)
			l.reboot()
			l.want("after a reboot", "")
		})
	}
}

func TestAnAliasThatIsTheHostNameNeedsAReboot(t *testing.T) {
	inBothLabs(t, "alias", func(_ *testing.T, l *lab) {
		l.set("full_hostname=true", "interfaces.default.aliases=n1.old.example")
		l.reboot()
		l.set("interfaces.default.aliases=n1.old.example login")
		l.want("with a further alias", "")
		l.set("interfaces.default.aliases=n1.new.example")
		l.want("with another domain", "full_hostname")
	})
}

func TestAHeldNodeWaitsOnlyForWhatItsNextBootApplies(t *testing.T) {
	inBothLabs(t, "held", func(_ *testing.T, l *lab) {
		l.apply(fleet.HoldNodes{Names: []string{l.name}, Hold: true})
		l.set("kernel_args=nosmt", "interfaces.default.mtu=9000")
		l.want("while it is held", "")
		l.reboot()
		l.want("after a reboot while it is held", "")
		l.set("secure_boot=true")
		l.want("after a change that no hold covers", "secure_boot")
		l.apply(fleet.HoldNodes{Names: []string{l.name}})
		l.want("after its hold", "interfaces kernel_args secure_boot")
	})
}

func TestASoftRebootKeepsTheKernelsSettings(t *testing.T) {
	l := newLab(t, false)
	l.set("kernel_args=nosmt", "kernel_version=6.6", "secure_boot=true", "attestation=log", "checks.gpu=true")
	l.enroll(nil, l.boot.Settings)
	l.want("after a soft reboot", "attestation kernel_args kernel_version secure_boot")
	l.reboot()
	l.want("after a reboot", "")
}

func TestAChangeBetweenTheBootScriptAndTheEnrollmentIsPending(t *testing.T) {
	l := newLab(t, false)
	l.set(`kernel_args=nosmt dyndbg="file x.c +p"`, "kernel_version=6.6")
	l.enroll(&fleet.RunningKernel{Release: "6.12"}, "")
	l.want("with the earlier kernel", "kernel_args kernel_version")
	args := []string{"samara.ifname=eno1", "nosmt", "dyndbg=file x.c +p"}
	l.enroll(&fleet.RunningKernel{Release: "6.6", Args: args}, "")
	l.want("with the new one", "")
}

// An argument that Samara adds after BOOTIF would be a pending reboot that never ends.
func TestTheCommandLineOfABootScriptIsNoReason(t *testing.T) {
	l := newLab(t, false)
	l.set("kernel_args=nosmt quiet")
	plan, err := l.state.Plan(fleet.MAC{2, 1})
	if err != nil {
		t.Fatal(err)
	}
	cluster, _ := l.state.Cluster()
	boot := bootline.Boot{Plan: plan, Pin: strings.Repeat("0", 64), PortNames: []string{"eno1"}}
	boot.FileServers, boot.AgentControllers = cluster.Controllers, cluster.Controllers
	boot.Plan.Held, boot.Plan.Version.KernelRelease = 1, "5.14.0-570.el9.x86_64" // both add an argument
	line, err := boot.CommandLine()
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(line, " BOOTIF=")
	l.enroll(&fleet.RunningKernel{Release: plan.Version.KernelRelease, Args: strings.Fields(rest)[1:]}, "")
	l.want(line, "")
}

func TestHealthChecksThatARunningNodeHasReceivedAreNotPending(t *testing.T) {
	l := newLab(t, false)
	_, n := l.target()
	l.boot.Health.Checks = n.HealthChecks().ID()
	l.set("hardware.gpus=4")
	l.want("with the checks of its boot", "hardware")
	_, n = l.target()
	l.boot.Health.Checks = n.HealthChecks().ID()
	l.want("with the new checks", "")
	l.set("hardware.gpus=")
	l.want("after they were changed back", "checks")
}

func TestReasonsOutlastTheHistory(t *testing.T) {
	withDigest, without := newLab(t, false), newLab(t, true)
	for _, l := range []*lab{withDigest, without} {
		l.set("kernel_args=nosmt")
		l.want("at first", "kernel_args")
		for i := range fleet.MaxHistory {
			l.set(fmt.Sprint("tags.count=", i))
		}
		l.set("init=/bin/other")
		if _, err := l.state.At(l.boot.Files.System.Revision); err == nil {
			t.Fatal("the history still has the boot")
		}
	}
	withDigest.want("with a digest", "init kernel_args")
	target, n := without.target()
	kept := without.cache.Reasons(without.state, n.Name, without.boot, target.Image)
	restarted := target.Reasons(n, without.boot)
	if got, want := fmt.Sprint(kept, restarted), "[init kernel_args] [init]"; got != want {
		t.Errorf("without a digest, before and after a restart: got %s, want %s", got, want)
	}
}

// Requests that have read the state before a change may ask after those that have read it later.
func TestTheCacheAnswersForTheStateThatItIsGiven(t *testing.T) {
	l := newLab(t, false)
	first := l.state
	l.setCluster(func(s *fleet.ClusterSettings) { s.DNS.Serve = new(true) })
	second := l.state
	l.set("init=/bin/other")
	third := l.state
	for _, c := range []struct {
		state fleet.State
		want  string
	}{{third, "dns.serve init"}, {first, ""}, {second, "dns.serve"}, {third, "dns.serve init"}, {second, "dns.serve"}} {
		l.state = c.state
		l.want(fmt.Sprint("at revision ", c.state.Revision()), c.want)
	}
}

func TestDigestsShowNothingOfPasswords(t *testing.T) {
	l := newLab(t, false)
	l.setCluster(func(s *fleet.ClusterSettings) { s.BMCWrite = new(true) })
	l.set("bmc.write=true", "bmc.password=first")
	l.reboot()
	l.set("bmc.password=second")
	l.want("another password", "bmc.password")
	target, n := l.target()
	one := target.digests(n).Get(bmcPassword)
	n.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 2}}}
	if other := target.digests(n).Get(bmcPassword); other == one {
		t.Errorf("two machines with one password both have %s", one)
	}
	l.set("bmc.password=")
	l.want("no password, so that the BMC keeps its own", "")
}

func TestABootKeepsItsSchedulerWhichIsNoReason(t *testing.T) {
	l := newLab(t, false)
	if got := Scheduler(l.boot); got != "" {
		t.Errorf("without a scheduler: got %q", got)
	}
	l.set("scheduler=slurm")
	l.reboot()
	l.set("scheduler=kubernetes")
	reasons := l.cache.Reasons(l.state, l.name, l.boot, l.boot.Image)
	if got := Scheduler(l.boot); got != fleet.SchedulerSlurm || len(reasons) > 0 {
		t.Errorf("got %q and the reasons %q, want slurm and none", got, reasons)
	}
}

// Running nodes keep their digests through an upgrade. If this test fails, raise digestVersion.
func TestDigestsAreThoseOfEarlierReleases(t *testing.T) {
	l := newLab(t, false)
	l.apply(fleet.EnableDisks{Enabled: true})
	l.setCluster(func(s *fleet.ClusterSettings) { s.BMCWrite, s.DNS.Serve = new(true), new(true) })
	l.set("kernel_args=nosmt quiet", "interfaces.default.mtu=9000", "hardware.gpus=4", "checks.gpu=true",
		"disks./dev/sda.partitions.data.size_mib=100", "bmc.write=true", "bmc.password=secret", "secure_boot=true")
	l.reboot()
	const want = "bmc.password=48da59e4&bmc.write=337fce50&checks=f792289b&disks=d1e5c30c&dns.serve=b5bea41b&" +
		"hardware=7a608564&interfaces=4a7bf463&kernel_args=033a37f9&kernel_version=e4d86b82&network=0417cdbd&" +
		"secure_boot=6afc6d40&v=1"
	if l.boot.Settings != want {
		t.Errorf("got %s, want %s", l.boot.Settings, want)
	}
}

// BenchmarkReasons asks for 10,000 nodes that all wait for a reboot.
func BenchmarkReasons(b *testing.B) {
	l := newLab(b, false)
	nodes := make([]fleet.Node, 10_000)
	for i := range nodes {
		nodes[i] = fleet.Node{Name: fmt.Sprint("c", i), Profiles: []string{"base"}}
		nodes[i].Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)}}}
		nodes[i].KernelArgs = []string{"nosmt"}
	}
	l.apply(fleet.Put(nodes...))
	list := func() {
		for i := range nodes {
			l.cache.Reasons(l.state, nodes[i].Name, l.boot, l.boot.Image)
		}
	}
	base, _ := l.state.Profile("base")
	for name, change := range map[string]func(){
		"no change": func() {},
		"a node":    func() { l.set(fmt.Sprint("tags.count=", l.state.Revision())) },
		"a profile": func() {
			base.Comment = fmt.Sprint(l.state.Revision())
			l.apply(fleet.Edit{Puts: []fleet.Object{{Profile: new(base)}}})
		},
	} {
		b.Run(name, func(b *testing.B) {
			list()
			for b.Loop() {
				change()
				list()
			}
		})
	}
}
