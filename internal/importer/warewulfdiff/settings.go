package warewulfdiff

import (
	"crypto/sha256"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Samara's overlays write other texts than Warewulf's, which is expected. It is not expected that a setting gets lost.

// settingsOf returns the settings in a file that both systems write, in a form that does not depend on its layout. It
// has no passwords or keys.
func settingsOf(f fleet.NodeFile) (all []string) {
	if f.Path == "/etc/localtime" && f.Type == fleet.TypeLink {
		return []string{f.Target}
	}
	for line := range strings.Lines(string(f.Content)) {
		line, _, _ = strings.Cut(line, "#")
		words, fields := strings.Fields(line), strings.Split(line, ":")
		switch name := path.Base(f.Path); {
		case len(words) == 0:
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
			all = append(all, words[0]+" "+words[1])
		case name == "chrony.conf" && len(words) > 1 && words[0] == "server":
			all = append(all, "server "+words[1])
		case (name == "passwd" || name == "group") && len(fields) > 2:
			all = append(all, fields[0]+" with the id "+fields[2])
		}
	}
	return all
}

// lost returns the settings that a file has only in Warewulf, and whether there are any.
func (c *contents) lost(was, is fleet.NodeFile) (groupKey, bool) {
	last, ok := c.lastLost[was.Path]
	if !ok || last.was != was.Digest || last.is != is.Digest || was.Type == fleet.TypeLink {
		last = compared{was: was.Digest, is: is.Digest}
		has := map[string]bool{}
		for _, setting := range settingsOf(is) {
			has[setting] = true
		}
		if lost := slices.DeleteFunc(settingsOf(was), func(s string) bool { return has[s] }); len(lost) > 0 {
			last.Kind, last.Diff = Lost, phrase.List(lost, 10)+"\n"
			last.change = sha256.Sum256([]byte(last.Diff))
		}
		c.lastLost[was.Path] = last
	}
	return last.groupKey, last.Kind == Lost
}
