package rootfs

import (
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// machineSettings returns a flaw for each setting that belongs to the one machine that the tree was installed on,
// and that harms nodes. They are not removed, since an administrator may have made them on purpose.
func (t *Tree) machineSettings() []Flaw {
	return slices.Concat(t.machineDisks(), t.machineMountUnits(), t.machineAddresses(), t.machineHardware(),
		t.machineIdentity(), t.machineFirewall())
}

// text returns a small file without its comment lines, and "" if it cannot be read.
func (t *Tree) text(name string) string {
	content, _ := t.Read(name, 1<<20) // most of these files are missing from most images
	return commentLine.ReplaceAllString(string(content), "")
}

var (
	commentLine = regexp.MustCompile(`(?m)^[ \t]*[#;].*$`)
	// localDisk matches the sources in fstab(5) that are on a disk.
	localDisk = regexp.MustCompile(`^((PART)?(UUID|LABEL)=|ID=|/dev/)`)
	// notADisk matches the exceptions: the kernel's name for any root, and devices in RAM.
	notADisk = regexp.MustCompile(`^/dev/(root|shm|pts|z?ram\d*)$`)
	// notAwaited matches the options of fstab(5) and crypttab(5) with which a boot goes on without the device.
	notAwaited = regexp.MustCompile(`(^|,)(noauto|nofail)(,|$)`)
)

// machineDisks warns of the disks that a boot waits for.
func (t *Tree) machineDisks() (flaws []Flaw) {
	var disks, volumes []string
	for line := range strings.Lines(t.text("etc/fstab")) {
		f := append(strings.Fields(line), "", "", "", "")
		source, point, kind, options := f[0], f[1], f[2], f[3]
		if kind == "swap" {
			point = kind
		}
		if (localDisk.MatchString(source) || kind == "swap") && !notADisk.MatchString(source) &&
			!notAwaited.MatchString(options) {
			disks = append(disks, fmt.Sprintf("%.80q for %.80q", source, point))
		}
	}
	if disks != nil {
		what := fmt.Sprintf("/etc/fstab names the disks of one machine (%s), without which nodes may stop in "+
			"emergency mode", phrase.List(disks, 5))
		flaws = append(flaws, Flaw{what, "remove those lines, or add the option nofail, and import again"})
	}
	for line := range strings.Lines(t.text("etc/crypttab")) {
		if f := append(strings.Fields(line), "", "", "", ""); f[1] != "" && !notAwaited.MatchString(f[3]) {
			volumes = append(volumes, fmt.Sprintf("%.80q", f[0]))
		}
	}
	if volumes != nil {
		what := fmt.Sprintf("/etc/crypttab names the encrypted disks of one machine (%s), for which nodes would wait",
			phrase.List(volumes, 5))
		flaws = append(flaws, Flaw{what, "remove those lines and import again"})
	}
	if t.text("etc/lvm/devices/system.devices") != "" {
		const what = "/etc/lvm/devices/system.devices limits LVM to the disks of one machine"
		flaws = append(flaws, Flaw{what, "remove it and import again"})
	}
	return flaws
}

// unitSource matches the device of a unit of systemd.mount(5) or systemd.swap(5).
var unitSource = regexp.MustCompile(`(?m)^[ \t]*What[ \t]*=[ \t]*(\S+)`)

// machineMountUnits warns of each enabled unit that needs a disk.
func (t *Tree) machineMountUnits() (flaws []Flaw) {
	seen := map[string]bool{} // the first directory that has a unit counts
	for _, dir := range unitDirs() {
		for _, name := range append(t.Glob(dir+"/*.mount"), t.Glob(dir+"/*.swap")...) {
			unit, what := path.Base(name), unitSource.FindStringSubmatch(t.text(name))
			if !seen[unit] && what != nil && localDisk.MatchString(what[1]) && !notADisk.MatchString(what[1]) &&
				t.isEnabled(unit) {
				text := fmt.Sprintf("/%s names a disk of one machine (%.80q), for which nodes would wait", name, what[1])
				flaws = append(flaws, Flaw{text, "disable the unit and import again"})
			}
			seen[unit] = true
		}
	}
	return flaws
}

// addressSettings has, for the files of each network service, an expression whose group is a fixed address.
var addressSettings = []struct {
	files   []string
	setting *regexp.Regexp
}{
	{[]string{"etc/systemd/network/*.network", "etc/systemd/network/*.network.d/*.conf"}, addressAfter(`Address\s*=`)},
	{[]string{"etc/NetworkManager/system-connections/*"}, addressAfter(`address(?:es)?\d*\s*=`)},
	{
		[]string{"etc/sysconfig/network-scripts/ifcfg-*", "etc/sysconfig/network/ifcfg-*"},
		addressAfter(`IP(?:V6)?ADDR\w*=`),
	},
	{[]string{"etc/network/interfaces", "etc/network/interfaces.d/*"}, addressAfter(`address\s`)},
	{[]string{"etc/dhcpcd.conf"}, addressAfter(`static\s+ip6?_address\s*=`)},
	{[]string{"etc/nmstate/*.yml"}, addressAfter(`(?:- *)?ip:`)},
	{[]string{"etc/wicked/ifconfig/*.xml"}, addressAfter(`.*<local>`)},
	// The addresses of name servers have the same key, but no prefix length.
	{[]string{"etc/netplan/*.yaml"}, regexp.MustCompile(`addresses"?:\s*[-\[]\s*["']?([[:xdigit:]:.]+)/`)},
}

func addressAfter(key string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ \t]*` + key + `[ \t"']*([[:xdigit:]:.]+)`)
}

// machineAddresses warns of each file of a network service that has a fixed address.
func (t *Tree) machineAddresses() (flaws []Flaw) {
	for _, s := range addressSettings {
		for _, pattern := range s.files {
			for _, name := range t.Glob(pattern) {
				if a := firstAddress(s.setting, t.text(name)); a.IsValid() {
					flaws = append(flaws, Flaw{
						fmt.Sprintf("/%s has the fixed address %s, which all nodes would take", name, a),
						"remove the file and import again; nodes get their addresses from their interfaces",
					})
				}
			}
		}
	}
	return flaws
}

// firstAddress returns the first address of a setting that is seen outside of the machine and its links.
func firstAddress(setting *regexp.Regexp, text string) netip.Addr {
	for _, m := range setting.FindAllStringSubmatch(text, -1) {
		if a, err := netip.ParseAddr(m[1]); err == nil && a.IsGlobalUnicast() {
			return a
		}
	}
	return netip.Addr{}
}

// hardwareSettings has an expression for each file that can name the hardware or the place of one machine.
var hardwareSettings = []struct {
	files   string
	setting *regexp.Regexp
	what    string
}{
	{"etc/udev/rules.d/*.rules", regexp.MustCompile(`ATTR\{address\}=="[[:xdigit:]:]{17}".*NAME=`), "a network port"},
	{"etc/mdadm.conf", mdadmArray, "an array"},
	{"etc/mdadm/mdadm.conf", mdadmArray, "an array"},
	{"etc/sysconfig/network", regexp.MustCompile(`(?m)^GATEWAY=["']?\d`), "the gateway"},
}

var mdadmArray = regexp.MustCompile(`(?m)^ARRAY\s+[^<\s]`)

// machineHardware warns of each file that has one of hardwareSettings.
func (t *Tree) machineHardware() (flaws []Flaw) {
	for _, s := range hardwareSettings {
		for _, name := range t.Glob(s.files) {
			if s.setting.MatchString(t.text(name)) {
				what := fmt.Sprintf("/%s names %s of one machine", name, s.what)
				flaws = append(flaws, Flaw{what, "remove that line and import again, unless it is right for all nodes"})
			}
		}
	}
	return flaws
}

const iscsiName = "etc/iscsi/initiatorname.iscsi"

// machineIdentity warns of the keys and names that a machine has made for itself.
func (t *Tree) machineIdentity() []Flaw {
	var found []string
	for _, pattern := range [...]string{
		"etc/hostid", iscsiName, "etc/nvme/hostid", "etc/nvme/hostnqn", "etc/pki/consumer/key.pem",
		"var/lib/NetworkManager/secret_key", "var/lib/sss/db/cache_*.ldb", "var/lib/systemd/credential.secret",
		"var/lib/systemd/random-seed",
	} {
		for _, name := range t.Glob(pattern) {
			// With GenerateName, Debian's open-iscsi makes a name at its first start.
			if f := t.Lookup(name); f.Size > 0 && f.Content != nil && !strings.Contains(t.text(name), "GenerateName=yes") {
				found = append(found, "/"+name)
			}
		}
	}
	if found == nil {
		return nil
	}
	fix := "remove them and import again"
	if slices.Contains(found, "/"+iscsiName) && t.text("etc/debian_version") != "" { // iscsid does not start without it
		fix += ", but keep /" + iscsiName + " with the one line GenerateName=yes"
	}
	return []Flaw{{"all nodes would share keys, names or caches of one machine (" + phrase.List(found, 10) + ")", fix}}
}

// A firewall is a service that may block the port of agents. Its expressions apply to its files without comments.
type firewall struct {
	service string
	files   []string
	blocks  *regexp.Regexp // matches if it drops the input that no rule accepts; nil if it always does
	opens   *regexp.Regexp // matches if it may accept the port: in a range, or for a whole network or interface
}

var firewalls = []firewall{
	{
		"firewalld", []string{"etc/firewalld/*/*.xml", "etc/firewalld/firewalld.conf"}, nil,
		regexp.MustCompile(`7602|port="\d+-\d+"|DefaultZone=trusted|target="ACCEPT"`),
	},
	{"nftables", []string{"etc/nftables.conf", "etc/sysconfig/nftables.conf"}, nftBlocks, nftOpens},
	{"iptables", []string{"etc/sysconfig/iptables"}, iptablesBlocks, iptablesOpens},
	{"netfilter-persistent", []string{"etc/iptables/rules.v4"}, iptablesBlocks, iptablesOpens},
	{
		"ufw", []string{"etc/default/ufw", "etc/ufw/ufw.conf", "etc/ufw/*.rules"},
		regexp.MustCompile(`(?m)^ENABLED="?yes`), iptablesOpens,
	},
}

// In these expressions, [^l] keeps a rule for the interface lo from counting.
var (
	// nftBlocks matches an input chain, up to its policy or to a rule without conditions.
	nftBlocks = regexp.MustCompile(`hook input([^{}]|\{[^{}]*\})*[;\n]\s*(policy |counter [a-z\d ]*)?(drop|reject)\b`)
	nftOpens  = regexp.MustCompile(`7602|dport .*\d-\d|(saddr|iif(name)?) "?([^l"\s]\S*|\{.*\}) (counter .*)?accept`)
	// nftInclude matches the pattern of an include statement.
	nftInclude = regexp.MustCompile(`(?m)^\s*include\s+"/(.+?)"`)

	iptablesBlocks = regexp.MustCompile(`(?m)^(:INPUT|-P INPUT|-A INPUT -j) (DROP|REJECT)`)
	iptablesOpens  = regexp.MustCompile(`7602|--dports? \S*\d:\d|(INPUT|input)( -[si] [^l]\S*)+ -j ACCEPT|` +
		`DEFAULT_INPUT_POLICY="?ACCEPT`)
)

// machineFirewall warns of each enabled firewall that blocks the port of agents.
func (t *Tree) machineFirewall() (flaws []Flaw) {
	for _, f := range firewalls {
		if !t.isEnabled(f.service + ".service") {
			continue
		}
		rules := t.firewallRules(f.files, map[string]bool{})
		if (f.blocks == nil || f.blocks.MatchString(rules)) && !f.opens.MatchString(rules) {
			flaws = append(flaws, Flaw{
				f.service + " is enabled, and nodes cannot pass the image on to each other until port 7602 is open " +
					"for TCP and UDP",
				"open it in the image or an overlay, or run in the image: systemctl disable " + f.service + ".service",
			})
		}
	}
	return flaws
}

// firewallRules returns the text of the inspected files that match patterns, and of those that they include.
func (t *Tree) firewallRules(patterns []string, seen map[string]bool) (rules string) {
	for _, pattern := range patterns {
		for _, name := range t.Glob(pattern) {
			if seen[name] || !Inspects("/"+name) {
				continue
			}
			seen[name] = true
			text := t.text(name)
			rules += text + "\n"
			for _, include := range nftInclude.FindAllStringSubmatch(text, -1) {
				rules += t.firewallRules(include[1:], seen)
			}
		}
	}
	return rules
}
