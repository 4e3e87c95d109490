package redact

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestSecretsAreRemovedAndTheRestStays(t *testing.T) {
	const (
		digest = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
		binary = "\x00\x01\xfe\xff\x80key"
	)
	for name, c := range map[string]struct {
		stored      []string
		objects     []any
		config, log string
		gone, stays string // words
	}{
		"a stored password in a log": {
			stored: []string{"calvin"}, log: "login with calvin failed", gone: "calvin", stays: "login failed",
		},
		"a password that Samara uses as a word": {stored: []string{"admin"}, log: "role admin", stays: "admin"},
		"short secrets, as whole words": {
			stored: []string{"x7Kq2", "mo\n", "4711", "a!b", "1", "user = bob\npassword = zork\n"},
			log:    "x7Kq2,x7Kq2 (mo) modules pin 4711 a!b zork bob count 1", config: `{"rack": "x7Kq2"}`,
			gone: "x7Kq2 (mo) 4711 a!b zork", stays: "modules bob 1",
		},
		"a password that begins like another": {
			stored: []string{"hunter", "hunter-the-second"}, log: "hunter-the-second", gone: "second",
		},
		"the owner of a job": {
			config: `{"jobs": [{"nodes": "n1", "jobs": [{"id": "7_1", "owner": "mia"}]}], "owner": "root"}`,
			log:    scheduler.DescribeJobs([]scheduler.Job{{ID: "8+1", Owner: "Tom Lee", State: "suspended"}}),
			gone:   "mia Tom Lee", stays: "7_1 8+1 suspended root",
		},
		"a quoted password": {stored: []string{`ab"cd\ef`}, log: `err="ab\"cd\\ef"`, gone: "cd", stays: "err="},
		"a binary key in hex and base64": {
			stored: []string{binary},
			log:    hex.EncodeToString([]byte(binary)) + " " + base64.StdEncoding.EncodeToString([]byte(binary)),
			gone:   "feff AAH",
		},
		"one value of a secret file": {
			stored: []string{"[domain]\nldap_default_authtok = swordfish\n"},
			log:    "bind with swordfish failed", gone: "swordfish", stays: "bind",
		},
		"the random part of a stored URL": {
			stored: []string{"https://chat.example/hooks/T04Kx9Zp/samara"},
			log:    "T04Kx9Zp in /etc/samara/hooks", gone: "T04Kx9Zp", stays: "/etc/samara/hooks",
		},
		"a tag of the site, which a log repeats": {
			config: `{"tags": {"license": "X7k2-99ab", "room": "cellar", "vlan_id": "902", "nfs": "10.1.0.9"}}`,
			log:    "X7k2-99ab has expired", gone: "X7k2 cellar", stays: "license room 902 10.1.0.9 expired",
		},
		"a tag that names a node": {
			config: `[{"name": "login01"}, {"tags": {"peer": "login01"}}]`, log: "boot of login01", stays: "login01",
		},
		"resources": {
			config: `{"resources": {"app": {"a": ["opensesame", 12345678]},
				"fstab": [{"spec": "//nas/home", "mntops": "user=u,password=letmein,ro"}],
				"slurm": {"SelectType": "select/cons_tres", "AccountingStoragePass": "tiger"},
				"localusers": [{"name": "mia", "password": "xyzzy"}]}}`,
			gone: "opensesame 12345678 letmein tiger xyzzy", stays: "//nas/home ,ro cons_tres mia",
		},
		"commands": {
			objects: []any{fleet.Settings{
				Checks: map[string]string{"a": "curl -u u:s3same1 x", "b": "/usr/sbin/nhc"}, Drain: "PW=geheim drain",
			}},
			config: `{"checks": {"a": "curl -u u:s3same1 x", "b": "/usr/sbin/nhc"}, "drain": "PW=geheim drain"}`,
			log:    "curl: s3same1 is wrong", gone: "s3same1 geheim", stays: "curl /usr/sbin/nhc",
		},
		"a command that a failure quotes, whole and cut short": {
			objects: []any{fleet.Settings{Undrain: "resume -n me -w abracadabra"}},
			log:     "resume -n me -w abracadabra: exit status 1\nresume -n me -w abrac…\nresume -h",
			gone:    "abra", stays: "resume exit -h",
		},
		"a command of several lines in a log, an event and a queued message": {
			objects: []any{fleet.Update{Flash: "login <x &&\n\tflash \"shazam\""}},
			log: `command="login <x &&\n\tflash \"shazam\"" login <x &&  flash "shazam" login <x && flash "shazam" ` +
				`login \u003cx \u0026\u0026  flash \"shazam\"`,
			gone: "shazam", stays: "command=",
		},
		"a field of the type of secrets": {
			objects: []any{fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret("calvin")}}},
			log:     "login with calvin failed", gone: "calvin", stays: "login failed",
		},
		"kernel arguments": {
			config: `{"kernel_args": ["console=ttyS0", "rd.iscsi.password=plugh", "systemd.setenv=K3S_TOKEN=frotz"]}`,
			gone:   "plugh frotz", stays: "console=ttyS0",
		},
		"URLs": {
			log:  "docker://me:rezrov@registry.example/os https://s3.example/os.tar?X-Amz-Signature=gnusto&a=1",
			gone: "rezrov gnusto", stays: "registry.example/os os.tar a=1",
		},
		"a hash, a private key and a token": {
			log: "root:$6$salt$abcdefghij:1 -----BEGIN EC PRIVATE KEY-----\nMHcC\n-----END EC PRIVATE KEY----- " +
				"after Authorization: Bearer nitfol --password blorb",
			gone: "abcdefghij MHcC nitfol blorb", stays: "root after",
		},
		"a password that is a part of the name of another": {
			stored: []string{"password", "i.password"}, log: "set password of n1 rd.iscsi.password=plugh",
			gone: "plugh", stays: "password",
		},
		"passwords in the forms of other programs": {
			log: "netroot=iscsi:bob:aimfiz@10.1.0.9::::iqn user=bob%bozbar,ro systemd.setenv=LICENSE=cleesh\n" +
				"systemd.set_credential_binary=a:Zm9v {'password': 'dispel'} ipmitool -U admin -P espnis power\n" +
				"ldap_default_authtok = fweep and golmac\nnext",
			gone: "aimfiz bozbar cleesh Zm9v dispel espnis fweep golmac", stays: "10.1.0.9 ,ro LICENSE power next",
		},
		"passwords in commands and files": {
			log: "curl -s -u bob:girgol x\nsshpass -p gaspar ssh\nmysql -h db -pguncho\nskopeo copy --creds bob:izyuk\n" +
				"echo root:jindak | chpasswd\nbindpw krebf\n{\"auth\": \"kulcad\"} SLURM_JWT=eyJa.eyJb.lesoch\n" +
				"\x1b[1mtoken\x1b[0m=liskon token=^[[0;1;39mmortin token= [1;31mnikto [0m",
			gone:  "girgol gaspar guncho izyuk jindak krebf kulcad lesoch liskon mortin nikto",
			stays: "ssh db chpasswd SLURM_JWT",
		},
		"a stored password in a URL": {stored: []string{"melbor a/b@c"}, log: "melbor%20a%2Fb%40c", gone: "melbor"},
		"one line of a key":          {log: "b3BlbnNzaC1rZXktdjEAAAAABG5vbmUAAAAEbm9uZQAAAAAAAAAB", gone: "b3Blbn"},
		"digests and long paths": {
			config: `{"root": {"digest": "` + digest + `"}, "overlays": [{"files": [{"digest": "abc123"}]}]}`,
			log:    "/redfish/v1/Systems/System0/BootSourceOverrideTargetAllowableValues",
			gone:   "abc123", stays: digest + " BootSourceOverrideTargetAllowableValues",
		},
		"the answer of a BMC": {
			config: `{"SHA256SetupPassword": "ozmoo", "SNMP": {"CommunityString": "zifmia"}, "Model": "R760"}`,
			gone:   "ozmoo zifmia", stays: "R760",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var stored [][]byte
			for _, secret := range c.stored {
				stored = append(stored, []byte(secret))
			}
			files, err := Files(t.Context(), []File{{"a.log", c.log}, {"b.json", "[" + c.config + "]"}}, stored, c.objects...)
			if err != nil {
				t.Fatal(err)
			}
			got := files[0].Content + "\n" + files[1].Content
			for word := range strings.FieldsSeq(c.gone) {
				if strings.Contains(got, word) {
					t.Errorf("%q is still in:\n%s", word, got)
				}
			}
			for word := range strings.FieldsSeq(c.stays) {
				if !strings.Contains(got, word) {
					t.Errorf("%q is missing in:\n%s", word, got)
				}
			}
		})
	}
}

func TestFreeTextIsLeftOutAlsoWhereItIsQuoted(t *testing.T) {
	got := fmt.Sprint(WithoutFreeText([]File{
		{"configuration.json", `{"nodes": [{"name": "n1", "comment": "plugh"}]}`},
		{"history.json", `[{"why": "now it is frotz"}, {"why": "reboot"}]`},
		{"events.json", `[{"message": "gnusto", "text": "reboot of n1: door code rezrov"}]`},
		{"maintenance.json", `[{"reason": "door code rezrov"}]`},
		{"rollouts.json", `[{"reason": "too many failures"}]`},
		{"a.log", "change: now it is frotz"},
	}))
	gone := regexp.MustCompile("plugh|frotz|gnusto|rezrov")
	if gone.MatchString(got) || !strings.Contains(got, "reboot of n1") || !strings.Contains(got, "too many failures") {
		t.Errorf("got %s, want Samara's own texts and nothing of %s", got, gone)
	}
}

func TestEveryKindOfCommandLosesItsArgumentsAlsoAfterAChange(t *testing.T) {
	settings := fleet.Settings{
		Drain: "drain -w alpha", Undrain: "undrain -w bravo",
		Checks: map[string]string{"a": "check -w charlie"}, BurnIn: map[string]string{"a": "burn -w delta"},
	}
	put := func(o fleet.Object) fleet.Edit { return fleet.Edit{Puts: []fleet.Object{o}} }
	state := statetest.Cluster(t,
		put(fleet.Object{Node: &fleet.Node{Name: "n1", Settings: settings}}),
		put(fleet.Object{Node: &fleet.Node{Name: "n1"}}),
		put(fleet.Object{Profile: &fleet.Profile{Name: "p", Settings: fleet.Settings{Drain: "drain -w echo"}}}))
	log := "drain -w alpha, undrain -w bravo, check -w charlie, burn -w delta, drain -w echo"
	files, err := Files(t.Context(), []File{{"a.log", log}}, nil, Objects(state)...)
	want := "drain [removed], undrain [removed], check [removed], burn [removed], drain [removed]"
	if err != nil || files[0].Content != want {
		t.Errorf("got %v, %v; want %q", files, err, want)
	}
}

func TestArgumentsAreRemovedHoweverTheyAreAttached(t *testing.T) {
	for _, c := range []struct{ command, file, content, want string }{
		{"/opt/g -pGlued77", "a.log", "unknown option -pGlued77", "unknown option -p[removed]"},
		{"/opt/m<<<Here77 -v", "a.json", `"/opt/m<<<Here77 -v"`, `"/opt/m<[removed]"`},
		{"/opt/m<<<Here77 -v", "a.log", "m: bad Here77", "m: bad [removed]"},
		{"/opt/m Back77&wait", "a.log", "m: bad Back77", "m: bad [removed]"},
		{"/opt/m|send Pipe77", "a.log", "/opt/m|send Pipe77 fails", "/opt/m|[removed] fails"},
		{"x abc", "a.json", `{"drain": "x abc"}`, `"drain": "x [removed]"`},
		{"PW=abc x", "a.json", `"PW=abc x"`, `"[removed]"`},
		{"true", "a.json", `"true"`, `"true"`},
		{"/opt/alone", "a.log", "/opt/alone fails", "/opt/alone fails"},
	} {
		files, err := Files(t.Context(), []File{{c.file, c.content}}, nil, fleet.Settings{Drain: c.command})
		if err != nil || !strings.Contains(files[0].Content, c.want) {
			t.Errorf("%s: got %v, %v; want %s", c.command, files, err, c.want)
		}
	}
}

func TestAPasswordIsRemovedAsTheShellPassesItOn(t *testing.T) {
	for written, password := range map[string]string{
		`-p 'Kd8;Rt5Yu'`:                     "Kd8;Rt5Yu",
		`-p'Wm4:Hj7Tz'`:                      "Wm4:Hj7Tz",
		`--with="Vb2=Nc6,e"`:                 "Vb2=Nc6,e",
		`-u 'me:Gs5,Lo9Fa'`:                  "Gs5,Lo9Fa",
		`-p 'Blue Fox 42 Jumps'`:             "Blue Fox 42 Jumps",
		`--url=http://head/x -p Hn5@Cv/8x`:   "Hn5@Cv/8x",
		`-p Pa55\$Wrd9x`:                     "Pa55$Wrd9x",
		`-p "Zr8\"Mn\b4"`:                    `Zr8"Mn\b4`,
		`-p 'It'\''s 4 me'`:                  "It's 4 me",
		"-a `other -p Bck7Qx2Lm`":            "Bck7Qx2Lm",
		`-c "other -p 'Qe4:Ui8Op' || false"`: "Qe4:Ui8Op",
		`-p 'p@ss_word!'`:                    "p@ss_word!",
		"# don't\nother -p 'Cm4:Nt8,Ap'":     "Cm4:Nt8,Ap",
		"<<EOF\nHd4&Oc8;Yy\nEOF":             "Hd4&Oc8;Yy",
		`-p 'abc+def~ghi'`:                   "abc+def~ghi",
		`-p 'Unclosed7`:                      "Unclosed7",
	} {
		settings := fleet.Settings{Drain: "tool /dev/nvme0n1 --verbose 'not found' " + written}
		const rest = " refused: --verbose, /dev/nvme0n1 not found"
		files, err := Files(t.Context(), []File{{"a.log", password + rest}}, nil, settings)
		if err != nil || files[0].Content != Mark+rest {
			t.Errorf("%s: got %v, %v; want %s", written, files, err, Mark+rest)
		}
	}
}

// keytabs returns secrets of 4 KiB, as nodes have them.
func keytabs(count int) (all [][]byte) {
	random := rand.NewChaCha8([32]byte{})
	for range count {
		one := make([]byte, 4096)
		_, _ = random.Read(one) // never fails
		all = append(all, one)
	}
	return all
}

func TestOnlySecretsThatAreInTheFilesAreKept(t *testing.T) {
	all := keytabs(20)
	log := File{"log", "the key is " + hex.EncodeToString(all[7])}
	found := finder{secrets: map[string]bool{}, words: map[string]bool{}, inFiles: newPieceSet([]File{log})}
	found.inFiles.add(log.Content)
	for _, secret := range all {
		found.addStored(secret)
	}
	var long []string
	for text := range found.secrets {
		if len(text) > 100 {
			long = append(long, text)
		}
	}
	if len(long) != 1 || !strings.HasSuffix(log.Content, long[0]) {
		t.Errorf("got the %d texts %.20q, want only the one in the log", len(long), long)
	}
}

func BenchmarkTheSecretsOfTenThousandNodes(b *testing.B) {
	all, files := keytabs(10_000), []File{{"log", strings.Repeat("node n1 has booted\n", 1000)}}
	for b.Loop() {
		if _, err := Files(b.Context(), files, all); err != nil {
			b.Fatal(err)
		}
	}
}

func TestBrokenJSONIsRefused(t *testing.T) {
	files, err := Files(t.Context(), []File{{"a.json", `{"password": "plover`}}, nil)
	if err == nil || strings.Contains(err.Error(), "plover") {
		t.Errorf("got %v and the error %v, want an error without the content", files, err)
	}
}
