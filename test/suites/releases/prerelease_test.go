package releases

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/importer/prerelease"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// cf7c2ef is the last version before the first release.
const cf7c2ef fixture = "testdata/cf7c2ef"

// restorePrerelease restores a backup of cf7c2ef, and returns the directory and its state.
func restorePrerelease(t *testing.T, backup string) (string, fleet.State) {
	t.Helper()
	o := restoreOptions(t, cf7c2ef.path(backup))
	_, err := controller.Restore(t.Context(), o)
	must(t, err)
	return o.Dir, stateIn(t, o.Dir)
}

// convertPrerelease returns the state in the backup of cf7c2ef, before a restore replaces its controllers and tokens.
func convertPrerelease(t *testing.T) fleet.State {
	t.Helper()
	backup := cf7c2ef.unpack(t, "state.backup")
	state, _, err := prerelease.Convert(backup["state.json"], backup["seal.key"])
	must(t, err)
	return state
}

// values counts the strings, numbers and booleans in a decoded JSON value.
func values(v any, count map[string]int) map[string]int {
	switch v := v.(type) {
	case map[string]any:
		values(slices.Collect(maps.Values(v)), count)
	case []any:
		for _, item := range v {
			values(item, count)
		}
	default:
		count[encode(v)]++
	}
	return count
}

// This holds whatever the fields are called, so it does not repeat the conversion.
func TestPrereleaseLosesNoValue(t *testing.T) {
	t.Parallel()
	before := decodeAll(t, cf7c2ef.unpack(t, "state.backup")["state.json"])[1:]
	after := records(t, convertPrerelease(t))[1:]
	if len(after) != len(before) {
		t.Fatalf("got %d records, want %d", len(after), len(before))
	}
	cluster := before[0].(map[string]any)["cluster"].(map[string]any)
	// What may go: the key for boot tokens, the CA's certificate, the number of the format, the old code of a refusal.
	lost := values([]any{cluster["token_key"], cluster["ca"], cluster["format"], "join"}, map[string]int{})
	for i := range before {
		got := values(after[i], map[string]int{})
		for value, count := range values(before[i], map[string]int{}) {
			if lost[value] -= max(0, count-got[value]); lost[value] < 0 {
				t.Errorf("%s is lost from %s", value, encode(before[i]))
			}
		}
	}
}

func TestPrereleaseKeepsItsConfiguration(t *testing.T) {
	t.Parallel()
	_, state := restorePrerelease(t, "state.backup")
	node := func(name string) fleet.Node {
		n, err := state.Resolve(name)
		must(t, err)
		return n
	}
	image, _ := state.Image("debian")
	for what, c := range map[string]struct{ got, want any }{
		"password of a node":    {string(node("all").BMC.Password), "throw-away-of-node"},
		"password of a profile": {string(node("n2").BMC.Password), "throw-away-of-profile"},
		"seeding after boot":    {node("all").SeedAfterBoot, fleet.SeedAfterBoot("30m")},
		"a tag named reseed":    {node("all").Tags, map[string]string{"reseed": "tag"}},
		"first interface":       {node("unsorted").Interfaces[0].Name, "a"},
		"discovery":             {node("waiting").Discover.After(cf7c2ef.made(t, "state.backup")), true},
		"current version":       {image.Current, 2},
		"next version":          {image.Next, 4},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", what, c.got, c.want)
		}
	}

	// What that version exported, with its key reseed, is what was restored.
	exported, err := config.Parse(config.File{Name: "export.yaml", Data: cf7c2ef.read(t, "export.yaml")})
	must(t, err)
	applied, err := state.Apply(fleet.Entry{Command: exported.Edit()}, state.Revision()+1)
	must(t, err)
	if applied.ConfigHash() != state.ConfigHash() {
		t.Errorf("applying its export changes the configuration: %s", encode(slices.Collect(applied.History())[0]))
	}
}

func TestPrereleaseKeepsItsHistory(t *testing.T) {
	t.Parallel()
	dir, state := restorePrerelease(t, "state.backup")
	byMessage := map[string]fleet.Record{}
	for r := range state.History() {
		byMessage[r.Message] = r
	}
	added := byMessage["new here"]
	if o := added.Operation; added.Author == "" || o == nil || o.Kind != fleet.ObjectUser || o.Name != "operator1" {
		t.Errorf("record of the new user: got %s", encode(added))
	}

	store := openStore(t, dir)
	client := api.NewSocketClient(serveSocket(t, newAPI(store, time.Now())))
	defer client.Close()
	before, after := byMessage["before"].Revision, byMessage["after"].Revision
	diff, err := client.Compare(t.Context(), before, after)
	must(t, err)
	for _, want := range []string{"seed_after_boot", "until-rollout-done", "bmc.password"} {
		if !strings.Contains(encode(diff), want) {
			t.Errorf("diff of revisions %d and %d: got %s, want %s in it", before, after, encode(diff), want)
		}
	}
	_, err = api.RollbackConfig.Send(t.Context(), client, api.RollbackRequest{Revision: before}, api.ChangeOptions{})
	must(t, err)
	n, _ := store.State().Node("n1")
	p, _ := store.State().Profile("gpu")
	if string(n.BMC.Password) != "throw-away-before" || n.SeedAfterBoot != "1h" || p.SeedAfterBoot != fleet.SeedNever {
		t.Errorf("after the rollback to %d: got %s and %s", before, encode(n), encode(p))
	}
}

func TestPrereleaseKeepsItsCertificatesAndTokens(t *testing.T) {
	t.Parallel()
	dir, state := restorePrerelease(t, "state.backup")
	then := cf7c2ef.made(t, "state.backup")
	cluster, _ := state.Cluster()
	for _, user := range []string{"admin", "operator1"} {
		must(t, identity.VerifyClient(chainIn(t, cf7c2ef.read(t, user+"/admin.crt")), cluster.CAs(), then))
	}
	operator, _ := state.User("operator1")
	serial := identity.Serial(chainIn(t, cf7c2ef.read(t, "operator1/admin.crt"))[0])
	if c, ok := operator.Certificate(serial); !ok || c.IssuedBy == "" || operator.Role != fleet.UserOperator {
		t.Errorf("user operator1: got %+v, want an operator with certificate %s and its issuer", operator, serial)
	}

	// Clients know the cluster by the pin of the CA that they have.
	pin, err := identity.Pin(cf7c2ef.read(t, "operator1/ca.crt"))
	must(t, err)
	own, err := os.ReadFile(filepath.Join(dir, "keys/ca.crt"))
	must(t, err)
	if got := identity.Pins(own); !slices.Equal(got, []string{pin}) {
		t.Errorf("pins of the restored controller: got %q, want %s", got, pin)
	}

	state = convertPrerelease(t)
	token, err := identity.ParseJoinToken(string(cf7c2ef.read(t, "unused-token")))
	must(t, err)
	join := &fleet.JoinController{Token: token.ID, Proof: token.SecretHash(), Controller: cluster.Controllers[0]}
	join.Controller.ID, join.Controller.Key = "head3", fleet.Digest{3}
	join.Controller.Address = join.Controller.Address.Next()
	if _, err := state.Apply(fleet.Entry{Command: join, At: then}, state.Revision()+1); err != nil || token.Pin != pin {
		t.Errorf("join with the unused token: got %v and pin %s, want pin %s", err, token.Pin, pin)
	}
	if got := encode(records(t, state)); !strings.Contains(got, `"used_by":"head2","used_by_key":"`) {
		t.Errorf("no token was used by head2: %s", got)
	}
}

// The CA of cf7c2ef was not allowed to sign another one.
func TestPrereleaseCanRotateItsKeys(t *testing.T) {
	t.Parallel()
	backup := cf7c2ef.unpack(t, "state.backup")
	then := cf7c2ef.made(t, "state.backup")
	cluster, _ := convertPrerelease(t).Cluster()
	key, err := sealing.Unseal(backup["seal.key"], cluster.CAKey, "ca-key")
	must(t, err)
	old, err := identity.ParseAuthority(cluster.CA, key)
	must(t, err)
	ca, key, err := identity.NewAuthority(cluster.Name, then)
	must(t, err)
	endorsed, err := old.CrossSign(ca)
	must(t, err)
	next, err := identity.ParseAuthority(append(ca, endorsed...), key)
	must(t, err)
	signer, _, err := identity.NewKey()
	must(t, err)
	subject := identity.Subject{Role: identity.RoleController, Name: head}
	chain, err := next.Issue(subject, signer.Public(), nil, then, time.Hour)
	must(t, err)
	oldPin, err := identity.Pin(cf7c2ef.read(t, "admin/ca.crt"))
	must(t, err)
	client := identity.ClientConfig(identity.Pinned(oldPin), nil, nil, func() time.Time { return then })
	must(t, client.VerifyConnection(tls.ConnectionState{PeerCertificates: chainIn(t, chain)}))
}

func chainIn(t *testing.T, text []byte) (chain []*x509.Certificate) {
	t.Helper()
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		c, err := x509.ParseCertificate(block.Bytes)
		must(t, err)
		chain = append(chain, c)
	}
	if len(chain) == 0 {
		t.Fatalf("no certificate in %q", text)
	}
	return chain
}

func TestPrereleaseBackupsWithAndWithoutBlobs(t *testing.T) {
	t.Parallel()
	for backup, missing := range map[string][]string{"blobs.backup": {}, "state.backup": {"debian:1", "debian:2"}} {
		o := restoreOptions(t, cf7c2ef.path(backup))
		o.DryRun = true
		plan, err := controller.Restore(t.Context(), o)
		must(t, err)
		if _, err := os.Stat(o.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: the dry run has made a directory: %v", backup, err)
		}
		if !slices.Equal(plan.MissingBlobs, missing) || !slices.Equal(plan.Controllers, []string{head, "head2"}) {
			t.Errorf("%s: got %+v, want two controllers, and %q missing", backup, plan, missing)
		}
		for _, want := range []string{"reboot all nodes", "join tokens", "node n2 cannot boot: kernel_version is 5.14"} {
			if steps := strings.Join(plan.Steps, "\n"); !strings.Contains(steps, want) {
				t.Errorf("%s: got steps\n%s\nwant %q in them", backup, steps, want)
			}
		}

		dir, state := restorePrerelease(t, backup)
		for name, want := range cf7c2ef.unpack(t, backup) {
			got, err := os.ReadFile(filepath.Join(dir, name))
			if strings.HasPrefix(name, "blobs/") && !bytes.Equal(got, want) {
				t.Errorf("%s: %s is not restored: %v", backup, name, err)
			}
		}
		if files := render(t, cf7c2ef.site(t, dir, state), "all"); !strings.Contains(encode(files), "ssh_host_ed25519_key") {
			t.Errorf("%s: a node gets no host key: %s", backup, encode(files))
		}
	}
}

func TestPrereleaseDropsNothingSilently(t *testing.T) {
	t.Parallel()
	backup := cf7c2ef.unpack(t, "state.backup")
	for name, c := range map[string]struct{ old, new, want string }{
		"an unknown field":      {`"rack":`, `"shelf":`, `unknown field "shelf"`},
		"an unknown record":     {`{"token":`, `{"ticket":`, `unknown field "ticket"`},
		"another format":        {`"format":4`, `"format":3`, "run cf7c2ef on all controllers"},
		"a record that is null": {`{"history":`, `null {"history":`, "want an object"},
		"a value that is invalid today": {`"escape_char":"^"`, `"escape_char":"^^"`,
			"correct node all with its next change: node all: bmc.escape_char"},
	} {
		changed := bytes.Replace(backup["state.json"], []byte(c.old), []byte(c.new), 1)
		_, notes, err := prerelease.Convert(changed, backup["seal.key"])
		if err != nil {
			notes = append(notes, err.Error())
		}
		if got := strings.Join(notes, "\n"); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", name, got, c.want)
		}
	}
}

// The suite upgrade runs the commands.
func TestServeLeavesAPrereleaseDirectoryAlone(t *testing.T) {
	t.Parallel()
	dir := cf7c2ef.copy(t, "data")
	before := contents(t, dir)
	err := controller.Serve(t.Context(), controller.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	want := "samara restore full.backup --dir " + dir + " --id head1 --address 10.1.0.1"
	if err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %v, want an error that ends with %s", err, want)
	}
	if after := contents(t, dir); !maps.Equal(after, before) {
		t.Errorf("the directory has changed: got %q, want the files %q as they were",
			slices.Sorted(maps.Keys(after)), slices.Sorted(maps.Keys(before)))
	}
}

// contents returns the files below a directory, but for locks.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must(t, filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == "lock" {
			return err
		}
		b, err := os.ReadFile(name)
		all[name] = string(b)
		return err
	}))
	return all
}
