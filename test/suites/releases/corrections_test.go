package releases

import (
	"regexp"
	"testing"
)

// corrections are the only differences that the files of nodes may have from those of a release: text that was wrong
// or missing there. The golden files of package overlay have the present text.
var corrections = map[string]struct{ path, text *regexp.Regexp }{
	"localhost lacked some of its names": {
		regexp.MustCompile(`^/etc/hosts$`), regexp.MustCompile(` localhost\.localdomain .*`),
	},
	"the network service dropped the options of resolv.conf": {
		regexp.MustCompile(`^/etc/(NetworkManager|sysconfig|network)/`),
		regexp.MustCompile(`(?m)^(dns-options=|RES_OPTIONS=|  dns-options ).*\n`),
	},
	"ifupdown failed to add the address that the first stage gives to a VLAN or an LACP bond": {
		regexp.MustCompile(`^/etc/network/interfaces\.d/samara$`),
		regexp.MustCompile(`iface bond0 .*\n(  (address|gateway|(pre-)?up ip) .*\n)+|  dns-options .*\n`),
	},
	"the script replaced the reason of a drained node that was to reboot": {
		regexp.MustCompile(`^/usr/local/sbin/samara-slurm$`), regexp.MustCompile(`(?s).+`),
	},
	"the script did not notice that the image lacks find": {
		regexp.MustCompile(`^/usr/local/sbin/samara-kdump$`), regexp.MustCompile(`(?s).+`),
	},
}

// wantSameFiles compares the files of nodes with those that a release has recorded. Where a file differs only by a
// correction, want gets its content, its digest, and the ID of the node's system or runtime files.
func wantSameFiles(t *testing.T, want, got []any) {
	t.Helper()
	for at := range min(len(want), len(got)) {
		then, now := want[at].(map[string]any), got[at].(map[string]any)
		oldFiles, newFiles := then["files"].([]any), now["files"].([]any)
		for at := range min(len(oldFiles), len(newFiles)) {
			was, is := oldFiles[at].(map[string]any), newFiles[at].(map[string]any)
			if was["path"] == "/etc/krb5.keytab" && was["mode"] == "0644" { // it has a Secret, and no chosen mode
				was["mode"] = "0600"
			} else if !isCorrected(was, is) {
				continue
			}
			id := "system_id"
			if is["runtime"] == true {
				id = "runtime_id"
			}
			was["content"], was["digest"], then[id] = is["content"], is["digest"], now[id]
		}
	}
	wantSame(t, "files", want, got)
}

// isCorrected reports whether the contents of two files differ, and only by a correction.
func isCorrected(was, is map[string]any) bool {
	before, _ := was["content"].(string)
	after, _ := is["content"].(string)
	for _, c := range corrections {
		if before != after && c.path.MatchString(was["path"].(string)) &&
			c.text.ReplaceAllString(before, "") == c.text.ReplaceAllString(after, "") {
			return true
		}
	}
	return false
}
