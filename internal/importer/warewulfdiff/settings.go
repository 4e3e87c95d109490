package warewulfdiff

import (
	"crypto/sha256"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Samara's overlays write other texts than Warewulf's, which is expected. It is not expected that a setting gets lost.

// settingsOf returns the settings in a file that both systems write, in a form that does not depend on its layout. It
// has no passwords or private keys.
func settingsOf(f fleet.NodeFile) (all []string) {
	if f.Path == "/etc/localtime" && f.Type == fleet.TypeLink {
		return []string{f.Target}
	}
	for line := range strings.Lines(string(f.Content)) {
		line, _, _ = strings.Cut(line, "#")
		words, fields := strings.Fields(line), strings.Split(strings.TrimSpace(line), ":")
		switch name := path.Base(f.Path); {
		case len(words) == 0:
		case isNetworkFile(f.Path):
			all = append(all, networkValues(line)...)
		case name == "authorized_keys":
			if key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line)); err == nil {
				all = append(all, "the key "+ssh.FingerprintSHA256(key))
			}
		case name == "hostname":
			all = append(all, strings.ToLower(words[0]))
		case name == "hosts":
			for _, host := range slices.DeleteFunc(words[1:], hostnames.IsLocal) {
				all = append(all, words[0]+" "+strings.ToLower(host))
			}
		case name == "resolv.conf":
			for _, value := range words[1:] {
				all = append(all, words[0]+" "+value)
			}
		case name == "fstab" && len(words) > 2 && words[2] == "swap": // whose mount point is any word
			all = append(all, words[0]+" swap")
		case name == "fstab" && len(words) > 2 && strings.Contains(words[0], "/") && words[1] != "/":
			all = append(all, mountOf(words))
		case name == "chrony.conf" && len(words) > 1 && words[0] == "server":
			all = append(all, "server "+words[1])
		case (name == "passwd" || name == "group") && len(fields) > 2:
			all = append(all, fields[0]+" with the id "+fields[2])
			if name == "group" && len(fields) > 3 {
				for _, member := range tagvalue.Words(fields[3]) {
					all = append(all, member+" in the group "+fields[0])
				}
			}
		}
	}
	return all
}

// isNetworkFile reports whether a file configures interfaces. The two systems give such files different names.
var isNetworkFile = regexp.MustCompile(
	`^/etc/(NetworkManager|netplan|network|sysconfig/network-scripts|systemd/network|wicked)/`).MatchString

var (
	networkWord = regexp.MustCompile(`[\w.:/]+`)
	mtu         = regexp.MustCompile(`(?i)\bmtu(?:bytes)?\W+(\d+)`)
	password    = regexp.MustCompile(`(pass\w*=|secret=|%).*`) // in a mount option of CIFS or Ceph
)

// networkValues returns the addresses, prefixes and MTU in a line of any network service's file. It leaves out netmasks
// and the destination of a default route, which each service spells in its own way.
func networkValues(line string) (all []string) {
	if m := mtu.FindStringSubmatch(line); m != nil {
		all = append(all, "MTU "+m[1])
	}
	for _, word := range networkWord.FindAllString(line, -1) {
		address, _, _ := strings.Cut(word, "/")
		a, err := netip.ParseAddr(address)
		if err != nil || !a.IsGlobalUnicast() && !a.IsLinkLocalUnicast() || strings.HasPrefix(address, "255.") {
			continue
		}
		all = append(all, a.String())
		if p, err := netip.ParsePrefix(word); err == nil && !p.IsSingleIP() {
			all = append(all, p.String())
		}
	}
	return all
}

// mountOf returns the source, the mount point and the sorted options in the words of a line of fstab.
func mountOf(words []string) string {
	ignored := []string{"defaults", "rw"}
	if strings.HasPrefix(words[0], "/dev/") { // each system adds its own options to the mounts of a node's disks
		ignored = append(ignored, "noauto", "nofail", "x-systemd.device-timeout=30s")
	}
	var options []string
	if len(words) > 3 {
		for option := range strings.SplitSeq(words[3], ",") {
			if !slices.Contains(ignored, option) {
				options = append(options, password.ReplaceAllString(option, "${1}(hidden)"))
			}
		}
	}
	slices.Sort(options)
	return strings.TrimSpace(words[0] + " " + words[1] + " " + strings.Join(options, ","))
}

// lost returns the settings that a file has only in Warewulf, and whether there are any. ours are the node's files in
// Samara.
func (c *contents) lost(was fleet.NodeFile, ours nodeFiles) (groupKey, bool) {
	if isNetworkFile(was.Path) {
		return lacking(settingsOf(was), ours.network)
	}
	is := ours.files[was.Path]
	last, ok := c.lastLost[was.Path]
	if !ok || last.was != was.Digest || last.is != is.Digest || was.Type == fleet.TypeLink {
		last = compared{was: was.Digest, is: is.Digest}
		last.groupKey, _ = lacking(settingsOf(was), settingsOf(is))
		c.lastLost[was.Path] = last
	}
	return last.groupKey, last.Kind == Lost
}

// lacking returns the difference that names the settings of was that is lacks, and whether there are any.
func lacking(was, is []string) (d groupKey, ok bool) {
	has := map[string]bool{}
	for _, setting := range is {
		has[setting] = true
	}
	if lost := slices.DeleteFunc(was, func(s string) bool { return has[s] }); len(lost) > 0 {
		d.Kind, d.Diff = Lost, phrase.List(lost, 10)+"\n"
		d.change = sha256.Sum256([]byte(d.Diff))
	}
	return d, d.Kind == Lost
}
