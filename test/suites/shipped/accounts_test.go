//go:build system

package shipped

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/accounts"
)

const (
	// pwck also wants every home directory and shell to exist, which is no matter of these files.
	pwck     = `cut -d: -f6 /etc/passwd | xargs -d '\n' mkdir -p; touch /usr/sbin/nologin; pwck --read-only`
	grpck    = `grpck --read-only`
	userData = "/var/lib/cloud/seed/nocloud/user-data"
)

func TestPwckAndGrpckAcceptMergedAccounts(t *testing.T) {
	t.Parallel()
	n := node("syncuser")
	n.Resources = map[string]fleet.Resource{
		"localusers": resource([]any{
			object{"name": "ada", "uid": "2001", "gecos": "Ada, room 1"},
			object{"name": "far", "uid": 4_000_000_000, "gid": 0, "shell": "/bin/sh"},
			object{"name": "munge", "uid": 900},
		}),
		"localgroups": resource(object{
			"lab":   object{"gid": 3000, "members": []any{"ada", "bob"}},
			"video": object{"gid": 44, "members": "ada, far"},
		}),
	}
	m := cluster{nodes: []fleet.Node{n}, secrets: map[string]string{
		"/etc/passwd": "# of the head node\nroot:x:0:0:root:/root:/bin/bash\n\nbob:x:2002:2002::/home/bob:/bin/sh",
		"/etc/group":  "video:x:39:bob\nbob:x:2002\n",
		"/etc/shadow": "root:$6$salt$hash:19000:0:99999:7:::\ngone:!:19000::::::\n",
	}}.machine(t, "n1")
	m.accepts(pwck)
	m.accepts(grpck)
	m.prints(`id -Gn ada; id far`, "ada video lab\nuid=4000000000(far) gid=0(root) groups=0(root),44(video)")
	m.prints(`getent group video; getent gshadow video; getent shadow root | cut -d: -f2`,
		"video:x:44:bob,ada,far\nvideo:*::bob,ada,far\n$6$salt$hash")
	m.prints(`stat -c %U /etc/munge`, "munge")
	m.broken("/etc/passwd", "Ada, room", "Ada: room").rejects(pwck, "invalid password file entry")
	m.broken("/etc/shadow", "ada:*:::::::\n", "").rejects(pwck, "no matching password file entry")
	m.broken("/etc/gshadow", "lab:!::ada,bob\n", "").rejects(grpck, "no matching group file entry")
}

func TestRootWithoutPasswordKeepsItsShell(t *testing.T) {
	t.Parallel()
	n := node("syncuser")
	n.Tags = map[string]string{"PasswordlessRoot": "True"}
	machineOf(t, n).prints(`pwck --read-only --quiet; getent passwd root`, "root::0:0:root:/root:/bin/bash")
}

func TestCloudInitAcceptsItsSeed(t *testing.T) {
	t.Parallel()
	n := node()
	n.Resources = map[string]fleet.Resource{"localusers": resource([]any{
		object{"name": "no", "uid": "02001", "gecos": 1234, "home": "/data/no", "shell": "/bin/sh"},
	})}
	const script = `cloud-init schema --config-file ` + userData
	m := machineOf(t, n)
	m.accepts(script)
	// The schema is that of user data, which cannot have the other keys of the system's configuration.
	m.accepts(`sed -E '/^(datasource_list|network):/d; 1i #cloud-config' /etc/cloud/cloud.cfg.d/99-samara.cfg >/tmp/c
		cloud-init schema --config-file /tmp/c`)
	m.prints(`python3 -c 'import sys, yaml; print(yaml.safe_load(sys.stdin))' </var/lib/cloud/seed/nocloud/meta-data`,
		"{'instance-id': 'n1', 'local-hostname': 'n1'}")
	m.broken(userData, `"1234"`, "1234").rejects(script, "Invalid schema")
}

func TestLibcAndCloudInitReadHostileTextBack(t *testing.T) {
	t.Parallel()
	var list []any
	var want [][]string
	for i, text := range hostileTexts() {
		fields := []string{fmt.Sprint("u", i), text + "z", "/" + text}
		user := object{"name": fields[0], "uid": 5000 + i, "gecos": fields[1], "home": fields[2]}
		if _, faults := accounts.ParseUsers(resource([]any{user}), fleet.OverlayVersion); faults == nil {
			list, want = append(list, user), append(want, fields)
		}
	}
	n := node("syncuser")
	n.Resources = map[string]fleet.Resource{"localusers": resource(list)}
	m := machineOf(t, n)
	for _, users := range []string{
		`[[u.pw_name, u.pw_gecos, u.pw_dir] for u in pwd.getpwall() if 5000 <= u.pw_uid < 6000]`,
		`[[u["name"], u["gecos"], u["homedir"]] for u in yaml.safe_load(open("` + userData + `"))["users"][1:]]`,
	} {
		var got [][]string
		err := json.Unmarshal([]byte(m.accepts(`python3 -c 'import json, pwd, yaml; print(json.dumps(`+users+`))'`)), &got)
		if err != nil || len(want) < 50 || !slices.EqualFunc(got, want, slices.Equal) {
			t.Errorf("%s is\n%q, %v\nwant at least 50:\n%q", users, got, err, want)
		}
	}
}
