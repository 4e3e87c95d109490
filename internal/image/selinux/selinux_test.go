package selinux

import (
	"io/fs"
	"strings"
	"testing"
)

func reader(files map[string]string) ReadFile {
	return func(name string) ([]byte, error) {
		text, ok := files[name]
		if !ok {
			return nil, fs.ErrNotExist
		}
		return []byte(text), nil
	}
}

func TestConfigIsReadAsByLibselinux(t *testing.T) {
	for name, c := range map[string]struct {
		text, args string
		want       Config
		enforces   bool
	}{
		"empty":           {"", "", Config{"", "targeted"}, false},
		"usual":           {"# SELINUX=disabled\nSELINUX=enforcing\nSELINUXTYPE=mls\n", "", Config{Enforcing, "mls"}, true},
		"spelled loosely": {"SELINUX= Enforcing # yes\r\n selinuxtype= x \r\n", "", Config{Enforcing, "x"}, true},
		"twice": {
			"SELINUX=on\nSELINUX=permissive\nSELINUX=enforcing\nSELINUXTYPE=a\nSELINUXTYPE=b", "",
			Config{Permissive, "b"}, false,
		},
		"indented or quoted":   {" SELINUX=enforcing\nSELINUX=\"enforcing\"", "", Config{"", "targeted"}, false},
		"the last argument":    {"SELINUX=enforcing", "enforcing=1 enforcing=0", Config{Enforcing, "targeted"}, false},
		"enforced by argument": {"SELINUX=permissive", "quiet enforcing=1", Config{Permissive, "targeted"}, true},
		"another argument":     {"SELINUX=enforcing", "x.enforcing=0", Config{Enforcing, "targeted"}, true},
		"disabled":             {"SELINUX=disabled", "enforcing=1", Config{Disabled, "targeted"}, false},
	} {
		got, err := LoadConfig(reader(map[string]string{ConfigFile: c.text}))
		if enforces := got.Enforces(strings.Fields(c.args)); err != nil || got != c.want || enforces != c.enforces {
			t.Errorf("%s: got %v, %t, %v; want %v, %t", name, got, enforces, err, c.want, c.enforces)
		}
	}
}

func TestPolicyIsTheNewest(t *testing.T) {
	read := reader(map[string]string{"/etc/selinux/a/policy/policy.31": "old", "/etc/selinux/a/policy/policy.34": "new"})
	for name, want := range map[string]string{"a": "new", "b": ""} {
		if got, err := (Config{Type: name}).Policy(read); err != nil || string(got) != want {
			t.Errorf("policy %s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

// testRules are the files of a policy, by their suffix. The labels say why a rule is there.
var testRules = map[string]string{
	"": `# a comment
/.*                     u:r:default:s0
/               -d      u:r:root:s0
/etc/passwd-    --      u:r:name:s0
/etc/a\.conf            u:r:escaped_name:s0
/etc/ssh/.*key          u:r:earlier:s0
/etc(/.*)?              u:r:later:s0
/etc/ssh/.*\.pub        u:r:latest:s0
/usr(/.*)?              u:r:usr:s0
/usr/(.*/)?bin(/.*)?    u:r:bin:s0
/usr/lib(/.*)?          u:r:lib:s0
/usr/lib/?64            u:r:optional_slash:s0
/usr/lib/x      -l      u:r:link:s0
/usr/lib/x      -d      u:r:directory:s0
/usr/lib/x      -c      u:r:character:s0
/usr/lib/x      -b      u:r:block:s0
/usr/lib/.      --      u:r:one_byte:s0
/usr/lib/..     --      u:r:two_bytes:s0
/mnt(/[^/]*)?           u:r:mnt:s0
/mnt/[^/]*/.*           <<none>>
/home(/.*)?             u:r:home:s0
/srv/twice              u:r:first:s0
`,
	".homedirs":  "/home/[^/]+/\\.ssh(/.*)? u:r:ssh_home:s0\n/home/site/.* u:r:homedirs:s0\n",
	".local":     "/home/site/.* u:r:local:s0\n/etc/pass.* u:r:local:s0\n/srv/twice u:r:second:s0\n",
	".subs_dist": "# a comment\n/lib /usr/lib\n/lib/modules /etc\n/jail /\n",
	".subs":      "/data /home\n/apps /lib\n",
}

// testLabels are what testRules give. libselinux must agree: see TestLabelsAreThoseOfLibselinux.
var testLabels = []struct {
	name string
	kind fs.FileMode
	want string
}{
	{"/", fs.ModeDir, "root"},
	{"/etcetera", 0, "default"},
	{"/etc", fs.ModeDir, "later"},
	{"/etc/ssh/host_key", 0, "later"},
	{"/etc/ssh/host_key.pub", 0, "latest"},
	{"/etc/passwd-", 0, "name"},
	{"/etc/passwd-", fs.ModeDir, "local"},
	{"/etc/a.conf", 0, "escaped_name"},
	{"/etc/a-conf", 0, "later"},
	{"/usr/local/bin/two\nlines", 0, "bin"},
	{"/usr/lib/bin", fs.ModeDir, "lib"},
	{"/usr/lib64", fs.ModeDir, "optional_slash"},
	{"/usr/lib/x", fs.ModeSymlink, "link"},
	{"/usr/lib/x", fs.ModeDir, "directory"},
	{"/usr/lib/x", fs.ModeDevice | fs.ModeCharDevice, "character"},
	{"/usr/lib/x", fs.ModeDevice, "block"},
	{"/usr/lib/x", 0, "one_byte"},
	{"/usr/lib/\xff", 0, "one_byte"},
	{"/usr/lib/é", 0, "two_bytes"},
	{"/mnt/disk/a/b", 0, "mnt"},
	{"/home/ann/.ssh/keys", 0, "ssh_home"},
	{"/home/site/.ssh", fs.ModeDir, "local"},
	{"/srv/twice", 0, "second"},
	{"/lib", fs.ModeSymlink, "lib"},
	{"/library", 0, "default"},
	{"/lib/modules/x", 0, "later"},
	{"/jail/etc/passwd-", 0, "name"},
	{"/data/ann/.ssh", fs.ModeDir, "ssh_home"},
	{"/apps/x", fs.ModeDir, "directory"},
}

func loadRules(t *testing.T, bySuffix map[string]string) *Contexts {
	t.Helper()
	c, files := Config{Type: "test"}, map[string]string{}
	for suffix, text := range bySuffix {
		files[c.ContextsFile()+suffix] = text
	}
	x, err := c.LoadContexts(reader(files))
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func TestRulesCountInTheirOrder(t *testing.T) {
	x := loadRules(t, testRules)
	for _, c := range testLabels {
		if got := x.Label(c.name, c.kind|0o644); got != "u:r:"+c.want+":s0" {
			t.Errorf("%q, %v: got %q, want %s", c.name, c.kind, got, c.want)
		}
	}
	if faults := x.Faults(); len(faults) > 0 {
		t.Errorf("got the faults %v, want none", faults)
	}
}

func TestBadRulesAreLeftOutAndNamed(t *testing.T) {
	x := loadRules(t, map[string]string{"": "/.* good\n/a\n/a -x bad\n/(a bad\n/(?!b)a bad\n"})
	if got := x.Label("/a", 0); got != "good" {
		t.Errorf("got the label %q, want good", got)
	}
	var got string
	for _, err := range x.Faults() {
		got += err.Error() + "\n"
	}
	for _, line := range []string{"2", "3", "4", "5"} {
		if !strings.Contains(got, "file_contexts:"+line+": ") {
			t.Errorf("line %s is not among the faults:\n%s", line, got)
		}
	}
}
