package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestChronyConfigGoesWhereChronydReadsIt(t *testing.T) {
	const debian, others = "/etc/chrony/chrony.conf", "/etc/chrony.conf"
	const include = "\n# Serve the nodes of Samara.\ninclude "
	for name, c := range map[string]struct{ main, text, file, appended string }{
		"Debian and Ubuntu": {debian, "confdir /etc/chrony/conf.d\n", "/etc/chrony/conf.d/samara.conf", ""},
		"SUSE":              {others, "include /etc/chrony.d/*.conf\n", "/etc/chrony.d/samara.conf", ""},
		"Enterprise Linux": {others, "sourcedir /run/chrony-dhcp\n", "/etc/chrony-samara.conf",
			include + "/etc/chrony-samara.conf\n"},
		"a comment without an end": {debian, "#confdir /etc/chrony/conf.d", "/etc/chrony/chrony-samara.conf",
			include + "/etc/chrony/chrony-samara.conf\n"},
		"several directories": {others, " ConfDir\t/run/c /etc/c /usr/c\n", "/etc/c/samara.conf", ""},
	} {
		root := t.TempDir()
		err := os.MkdirAll(filepath.Dir(root+c.main), 0o755)
		err = errors.Join(err, os.WriteFile(root+c.main, []byte(c.text), 0o644))
		for _, config := range []string{"first", "second"} {
			_, failure := writeChronyConfig(root, config)
			err = errors.Join(err, failure)
		}
		main, _ := os.ReadFile(root + c.main)
		file, _ := os.ReadFile(root + c.file)
		if err != nil || string(main) != c.text+c.appended || string(file) != "second" {
			t.Errorf("%s: %v; %s has %q, and %s has %q", name, err, c.main, main, c.file, file)
		}
	}
	_, err := writeChronyConfig(t.TempDir(), "")
	if err == nil || !strings.Contains(err.Error(), "install the package") {
		t.Errorf("without chrony: got %v", err)
	}
}
