package namecheck

import (
	"cmp"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

// A source is a kind of file that names hosts.
type source struct {
	files []string // patterns of path.Match
	hosts func(text string) []string
}

func (s source) has(file string) bool {
	return slices.ContainsFunc(s.files, func(pattern string) bool {
		matches, _ := path.Match(pattern, file) // the patterns are valid
		return matches
	})
}

// sources are in the order in which their names are looked up.
var sources = []source{
	{[]string{
		"/etc/fstab", "/etc/systemd/system/*.mount", "/usr/lib/systemd/system/*.mount", "/etc/auto.*", "/etc/auto.*/*",
	}, mountHosts},
	{[]string{
		"/etc/chrony.conf", "/etc/chrony/chrony.conf", "/etc/chrony.d/*", "/etc/chrony/*.d/*", "/etc/ntp.conf",
		"/etc/systemd/timesyncd.conf", "/etc/systemd/timesyncd.conf.d/*",
	}, timeHosts},
	{[]string{"/etc/sysconfig/slurmd", "/etc/default/slurmd", "/etc/systemd/system/slurmd.service",
		"/etc/systemd/system/slurmd.service.d/*"}, slurmdHosts},
	{[]string{"/etc/slurm/*.conf", "/etc/slurm/*/*.conf", "/etc/slurm-llnl/*.conf"}, slurmHosts},
}

var (
	comment  = regexp.MustCompile(`(?m)(^[ \t]*;|#).*$`)
	hostName = regexp.MustCompile(`^[\w.-]*[A-Za-z][\w.-]*$`)
	// A mount has HOST:/PATH or //HOST/SHARE. Ceph and Lustre list several hosts, with ports or networks.
	mountSource = regexp.MustCompile(`(?m)(?:^|[\s=]):?(?:([^\s=/]+):/(?:[^/]|$)|//([^\s/]+)/)`)
	// GlusterFS and NFS name further servers in options.
	mountOption = regexp.MustCompile(`\b(?:backup-?volfile-servers?|mounthost)=([^\s,]+)`)
	// notOfHost matches IPv6 addresses in brackets, Lustre's networks and the map types of autofs.
	notOfHost  = regexp.MustCompile(`\[[^\]]*\]|@(tcp|o2ib|gni|kfi|efa)\d*\b|^(file|dir|program)$`)
	timeServer = regexp.MustCompile(`(?m)^[ \t]*(?:(?:server|pool|peer)[ \t]+(\S+)|NTP[ \t]*=(.*))`)
	confServer = regexp.MustCompile(`--conf-server[= ]+["']?([^\s"']+)`)
	slurmKey   = regexp.MustCompile(`(\w+)[ \t]*=[ \t]*"?([^\s"]+)`)
)

// hostsIn returns the names in the groups of an expression, which may be lists and may have ports.
func hostsIn(text string, in *regexp.Regexp) (names []string) {
	for _, m := range in.FindAllStringSubmatch(text, -1) {
		for word := range strings.FieldsSeq(strings.ReplaceAll(strings.Join(m[1:], " "), ",", " ")) {
			if _, err := netip.ParseAddr(word); err == nil {
				continue
			}
			word = notOfHost.ReplaceAllString(word, "")
			names = append(names, strings.Split(word[strings.LastIndexByte(word, '@')+1:], ":")...) // after a user
		}
	}
	return names
}

func mountHosts(text string) []string {
	return append(hostsIn(text, mountSource), hostsIn(text, mountOption)...)
}

func timeHosts(text string) []string   { return hostsIn(text, timeServer) }
func slurmdHosts(text string) []string { return hostsIn(text, confServer) }

// slurmHosts returns the names that the daemons of Slurm connect to. As slurm.conf(5) says, an address replaces a name.
func slurmHosts(text string) (names []string) {
	all := map[string]string{}
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		keys := map[string]string{}
		for _, m := range slurmKey.FindAllStringSubmatch(line, -1) {
			keys[strings.ToLower(m[1])] = m[2]
		}
		maps.Copy(all, keys)
		name, address, _ := strings.Cut(strings.TrimSuffix(keys["slurmctldhost"], ")"), "(")
		names = append(names, cmp.Or(address, name))
		isAbsent := slices.Contains([]string{"cloud", "future"}, strings.ToLower(keys["state"]))
		if node := keys["nodename"]; node != "" && !strings.EqualFold(node, "default") && !isAbsent {
			nodes, _ := hostlist.Expand(cmp.Or(keys["nodeaddr"], keys["nodehostname"], node)) // Slurm reports errors
			names = append(names, nodes...)
		}
	}
	return append(names, cmp.Or(all["controladdr"], all["controlmachine"]),
		cmp.Or(all["backupaddr"], all["backupcontroller"]), all["slurmctldaddr"], all["accountingstoragehost"])
}
