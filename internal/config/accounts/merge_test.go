package accounts

import (
	"fmt"
	"strings"
	"testing"
)

var image = Files{
	Passwd:  "root:x:0:0:root:/root:/bin/sh\nmunge:x:998:998::/:/sbin/nologin\nops:x:1000:1000::/home/ops:/bin/sh\n",
	Group:   "root:x:0:\nvideo:x:44:ops\nmunge:x:998:\nops:x:1000:\n",
	Shadow:  "root:*:19000:0:99999:7:::\nmunge:!:19000::::::\nops:$6$image$hash:19000::::::\n",
	GShadow: "root:*::\nvideo:*:ops:ops\nmunge:!::\nops:!::\n",
}

func TestImageAloneStaysAsItIs(t *testing.T) {
	odd := image
	odd.Passwd += "toor:x:0:0::/root:/bin/sh\n-guest::::::\n+::::::\n"
	odd.Shadow += "toor:*:::::::\n"
	if got := Merge(Sources{Image: odd, Secrets: image}, 2); got.Files != odd || got.Conflicts != nil {
		t.Errorf("got %+v, want the files of the image and no conflict", got)
	}
}

func TestBothSidesAreKept(t *testing.T) {
	got := Merge(Sources{
		Image: image,
		Secrets: Files{
			Passwd: "# comment\nbob:x:02002:100::/home/bob\n",
			Group:  "video:x:44:bob,ops\nusers:x:100\n",
			Shadow: "root:$6$site$hash:20000::::::\nmunge:*:1::::::\n",
		},
		Users:  []User{{Name: "ada", UID: 1_000_000, GID: 1_000_000}, {Name: "eve", UID: 2003, GID: 100, Home: "/"}},
		Groups: []Group{{Name: "video", GID: 44, Members: []string{"ada"}}},
	}, 2)
	want := Files{
		Passwd: image.Passwd + "bob:x:2002:100::/home/bob:\nada:x:1000000:1000000::/home/ada:/bin/bash\n" +
			"eve:x:2003:100::/:/bin/bash\n",
		Group: "root:x:0:\nvideo:x:44:ops,bob,ada\nmunge:x:998:\nops:x:1000:\nusers:x:100:\nada:x:1000000:\n",
		Shadow: "root:$6$site$hash:20000::::::\nmunge:!:19000::::::\nops:$6$image$hash:19000::::::\n" +
			"bob:*:::::::\nada:*:::::::\neve:*:::::::\n",
		GShadow: "root:*::\nvideo:*:ops:ops,bob,ada\nmunge:!::\nops:!::\nusers:!::\nada:!::\n",
	}
	if got.Files != want || got.Conflicts != nil {
		t.Errorf("got\n%+v\nwant no conflict and\n%+v", got, want)
	}
}

func TestConflictsAreNamed(t *testing.T) {
	passwd := func(s string) Sources { return Sources{Secrets: Files{Passwd: s}} }
	group := func(s string) Sources { return Sources{Secrets: Files{Group: s}} }
	shadow := func(s string) Sources { return Sources{Secrets: Files{Shadow: s}} }
	user := func(u User) Sources { return Sources{Users: []User{u}} }
	for _, c := range []struct {
		site    Sources
		version int
		unsafe  bool
		want    string
	}{
		{passwd("chrony:x:998:998::/:"), 2, false, "the users munge of the image and chrony of the secret file " +
			"/etc/passwd share the uid 998, and so each other's files; give one of them another uid (in the image: usermod -u)"},
		{user(User{Name: "munge", UID: 900}), 1, false, "the user munge has the uid 998 in the image and 900 in the " +
			"resource localusers, and nodes get 998; give it one uid in both (in the image: usermod -u)"},
		{user(User{Name: "ops", UID: 1000, GID: 1000, Shell: "/bin/zsh"}), 2, false, "gid, gecos, home or shell"},
		{user(User{Name: "video", UID: 7, GID: 7}), 2, false, "no group has the gid 7 of the user video"},
		{user(User{Name: "admin"}), 2, true, "the user admin of the resource localusers has the uid 0"},
		{passwd("\nada:$6$site$hash:5:5:a:b:/:/bin/sh"), 2, true, "line 2 of the secret file /etc/passwd"},
		{passwd("ada:x:5:5::/:/bin/sh\r\n"), 1, true, "line 1 of the secret file /etc/passwd"},
		{group("video:x:39:"), 2, false, "the group video has the gid 44 in the image and 39"},
		{group("lab:x:44:"), 2, false, "the groups video of the image and lab of the secret file /etc/group share"},
		{group("lab:x:5:ada"), 2, false, "are no users: ada"},
		{group("video:x:44:root"), 1, false, "nodes lack members that these groups have in the secret file /etc/group"},
		{shadow("root:$6$site$hash:"), 1, false, "nodes lack the passwords that these users have"},
		{shadow("ops:$6$site$hash:"), 2, false, "replace those in the image: ops"},
		{shadow("ops:!:"), 2, false, "keep that of the image: ops"},
		{shadow("ada:$6$site$hash:"), 2, false, "are no users: ada"},
	} {
		c.site.Image = image
		got := Merge(c.site, c.version).Conflicts
		if len(got) != 1 || got[0].Unsafe != c.unsafe || !strings.Contains(got[0].Text, c.want) ||
			strings.Contains(got[0].Text, "$6$") {
			t.Errorf("got %+v\nwant one without a hash, unsafe: %t, with %q", got, c.unsafe, c.want)
		}
	}
}

func TestThereIsAlwaysRoot(t *testing.T) {
	for _, s := range []Sources{
		{},
		{Image: Files{Passwd: "munge:x:998:998::/:\n"}},
		{Users: []User{{Name: "root", UID: 5, GID: 5}}},
	} {
		got := Merge(s, 2)
		if !strings.HasPrefix(got.Passwd, "root:x:0:0:") || !strings.HasPrefix(got.Shadow, "root:*:") ||
			!strings.HasPrefix(got.Group, "root:x:0:") {
			t.Errorf("%+v: got %+v, want root in each file", s, got)
		}
	}
	if got := Merge(Sources{Image: Files{Passwd: "munge:x:998:998::/:\n"}}, 1).Conflicts; len(got) != 1 || !got[0].Unsafe {
		t.Errorf("version 1 writes no root: got %+v, want that as unsafe", got)
	}
}

func TestManyConflictsGiveFewSentences(t *testing.T) {
	s := Sources{Image: image}
	for i := range 40 {
		s.Users = append(s.Users, User{Name: fmt.Sprintf("u%02d", i), UID: 1000, GID: 1000})
	}
	s.Users = append(s.Users, User{Name: "admin"})
	got := Merge(s, 2).Conflicts
	if len(got) != 12 || !got[0].Unsafe || !strings.HasSuffix(got[11].Text, "u38, u39") {
		t.Errorf("got %+v, want the unsafe one, ten others, and the names of the rest", got)
	}
}

func TestOnlyRootLosesItsPassword(t *testing.T) {
	const passwd = "chroot:x:5:5::/:\nroot:x:0:0:root:/root:/bin/ash\n"
	if got, want := WithoutRootPassword(passwd), "chroot:x:5:5::/:\nroot::0:0:root:/root:/bin/ash\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
