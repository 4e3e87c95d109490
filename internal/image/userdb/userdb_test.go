package userdb

import (
	"io/fs"
	"testing"
	"testing/fstest"
)

func rootOf(files fs.FS) Root {
	return Root{
		Glob: func(pattern string) []string {
			names, _ := fs.Glob(files, pattern) // the patterns are valid
			return names
		},
		Read: func(name string) ([]byte, error) { return fs.ReadFile(files, name) },
	}
}

func TestUsersAreFoundWhereTheSystemLooks(t *testing.T) {
	type files = map[string]string
	const missing, sysusers = 0, "usr/lib/sysusers.d/munge.conf"
	with := func(services string, more files) files {
		more["etc/nsswitch.conf"] = "passwd: files " + services + "\ngroup:\tfiles [SUCCESS=merge] " + services
		return more
	}
	tables := func(dir string) files {
		return files{dir + "/passwd": "munge:x:990:991:::\n", dir + "/group": "munge:x:991:\n"}
	}
	for name, c := range map[string]struct {
		files    files
		uid, gid uint32
	}{
		"altfiles":     {with("altfiles", tables("usr/lib")), 990, 991},
		"extrausers":   {with("extrausers", tables("var/lib/extrausers")), 990, 991},
		"usrfiles":     {with("usrfiles", tables("usr/etc")), 990, 991},
		"switched off": {with("# altfiles", tables("usr/lib")), missing, missing},
		"/etc first":   {with("altfiles", files{"etc/passwd": "munge:x:7:", "usr/lib/passwd": "munge:x:8:"}), 7, missing},
		"records": {with("systemd", files{
			"usr/lib/userdb/munge.user": `{"userName": "munge", "uid": 990, "gid": 5}`,
			"etc/userdb/munge.group":    `{"groupName": "munge", "gid": 991}`,
		}), 990, 991},
		"sysusers":          {files{sysusers: "# u munge 1\nu! munge 990 \"MUNGE\""}, 990, 990},
		"a declared group":  {files{sysusers: "u munge 990\ng munge 991"}, 990, 991},
		"another group":     {files{sysusers: "u munge 990:100"}, 990, missing},
		"no number":         {files{sysusers: "u munge -"}, Unassigned, Unassigned},
		"a number is taken": {files{sysusers: "u munge 990", "etc/group": "ada:x:990:"}, Unassigned, Unassigned},
		"overridden":        {files{sysusers: "u munge 990", "etc/sysusers.d/munge.conf": ""}, missing, missing},
	} {
		all := fstest.MapFS{}
		for name, text := range c.files {
			all[name] = &fstest.MapFile{Data: []byte(text)}
		}
		r := rootOf(all)
		uid, gid := r.Numbers("passwd", r.text("etc/passwd"))["munge"], r.Numbers("group", r.text("etc/group"))["munge"]
		if uid != c.uid || gid != c.gid {
			t.Errorf("%s: got %d:%d, want %d:%d", name, uid, gid, c.uid, c.gid)
		}
	}
}
