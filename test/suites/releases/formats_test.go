package releases

import (
	"bytes"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/bootline"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
)

// A state has the outcome of each request, so an entry that gets another verdict than from its release is a difference.
func TestLogOfAReleaseGivesItsState(t *testing.T) {
	t.Parallel()
	eachFormat(t, func(t *testing.T, f fixture) {
		got := records(t, stateIn(t, f.copy(t, "first-log")))
		wantSame(t, "state", decodeAll(t, f.read(t, "first-log/state.json")), got)
	})
}

func TestDirectoryOfAReleaseOpensWhole(t *testing.T) {
	t.Parallel()
	eachFormat(t, func(t *testing.T, f fixture) {
		dir := f.copy(t, "data")
		state := stateIn(t, dir)
		wantSame(t, "state", decodeAll(t, f.unpack(t, "backup.tar")["state.json"]), records(t, state))
		f.checkNodes(t, dir, state)

		store := openStore(t, dir)
		socket := serveSocket(t, newAPI(store, f.made(t, "backup.tar")))
		for _, route := range f.list(t, "api.json") {
			route := route.(map[string]any)
			path := route["path"].(string)
			wantSame(t, "GET "+path, withoutRemovedSettings(withoutRevision(route["answer"])), get(t, socket, path))
		}
		_, err := store.Propose(t.Context(), fleet.Entry{Command: fleet.Put(fleet.Node{Name: "added"})})
		must(t, err)
		if got := store.State().Format(); got != state.Format() {
			t.Errorf("format after a change that needs no other: got %d, want %d", got, state.Format())
		}
	})
}

// withoutRemovedSettings removes the switch hardware_faults from a configuration, and from the fields that a change
// has set. The state keeps its value, but it is no setting.
func withoutRemovedSettings(v any) any {
	const removed = "hardware_faults"
	switch v := v.(type) {
	case map[string]any:
		delete(v, removed)
		for key, item := range v {
			v[key] = withoutRemovedSettings(item)
		}
	case []any:
		for at, item := range v {
			v[at] = withoutRemovedSettings(item)
		}
		return slices.DeleteFunc(v, func(item any) bool { return item == removed })
	}
	return v
}

// withoutRevision removes the revision of an answer as a whole: it rises with each election.
func withoutRevision(answer any) any {
	if object, ok := answer.(map[string]any); ok {
		delete(object, "revision")
	}
	return answer
}

func TestBackupOfAReleaseIsRestoredWhole(t *testing.T) {
	t.Parallel()
	eachFormat(t, func(t *testing.T, f fixture) {
		o := restoreOptions(t, f.path("backup.tar"))
		_, err := controller.Restore(t.Context(), o)
		must(t, err)
		state := stateIn(t, o.Dir)
		backedUp := f.unpack(t, "backup.tar")["state.json"]
		wantSame(t, "state", withoutRestore(decodeAll(t, backedUp)), withoutRestore(records(t, state)))

		// Files and boots name the controller's address, which this machine does not have.
		before, err := fleet.ReadState(bytes.NewReader(backedUp))
		must(t, err)
		cluster, _ := before.Cluster()
		back := fleet.Entry{Command: &fleet.ReplaceControllers{Controllers: cluster.Controllers}}
		state, err = state.Apply(back, state.Revision()+1)
		must(t, err)
		f.checkNodes(t, o.Dir, state)
	})
}

// withoutRestore returns the records of a snapshot without what a restore changes: controllers, tokens, revision, and
// the state of planned outages, which it pauses.
func withoutRestore(records []any) []any {
	return slices.DeleteFunc(records, func(r any) bool {
		record := r.(map[string]any)
		if cluster, ok := record["cluster"].(map[string]any); ok {
			delete(cluster, "controllers")
			delete(cluster, "revision")
		}
		if outage, ok := record["outage"].(map[string]any); ok {
			delete(outage, "state")
			delete(outage, "reason")
			delete(outage, "revision")
		}
		change, _ := record["change"].(map[string]any)
		return record["end"] != nil || record["token"] != nil || change["author"] == "samara restore"
	})
}

// A fixture that lacks a subject would prove nothing about it.
func TestFixturesHaveEverySubject(t *testing.T) {
	t.Parallel()
	eachFormat(t, func(t *testing.T, f fixture) {
		state := string(f.unpack(t, "backup.tar")["state.json"])
		for _, want := range []string{
			`{"overlay":`, `{"secret":`, `{"user":`, `{"token":`, `{"hold":`, `{"change":`,
			`"state":"paused"`, `"password":`, `"refusal":`,
		} {
			if !strings.Contains(state, want) {
				t.Errorf("the state has no %s", want)
			}
		}
		snapshots, err := filepath.Glob(f.path("data/raft/snapshots/*/state.bin"))
		if err != nil || len(snapshots) == 0 {
			t.Errorf("the directory has no snapshot: %v", err)
		}
	})
}

// checkNodes compares what nodes get from a controller's directory and a state with what the release gave them.
func (f fixture) checkNodes(t *testing.T, dir string, state fleet.State) {
	t.Helper()
	site := f.site(t, dir, state)
	secrets := map[string][]byte{}
	must(t, fs.WalkDir(os.DirFS(f.path("secrets")), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			secrets["/"+name] = f.read(t, "secrets/"+name)
		}
		return err
	}))
	wantSame(t, "secrets", generic(t, secrets), generic(t, site.Secrets))

	var files, boots []any
	for n := range state.Nodes() {
		files = append(files, filesRecord(t, n.Name, render(t, site, n.Name)))
		for _, i := range n.Interfaces {
			if i.MAC != (fleet.MAC{}) {
				boots = append(boots, generic(t, f.boot(t, state, i.MAC)))
			}
		}
	}
	wantSameFiles(t, f.list(t, "files.json"), files)
	wantSame(t, "boots", f.list(t, "boots.json"), boots)
}

// site returns what templates read. The files of images come from the fixture: reading a squashfs takes a program.
func (f fixture) site(t *testing.T, dir string, state fleet.State) overlay.Site {
	t.Helper()
	key, err := os.ReadFile(filepath.Join(dir, "keys/seal.key"))
	must(t, err)
	unseal := func(sealed []byte, purpose string) []byte {
		plain, err := sealing.Unseal(key, sealed, purpose)
		must(t, err)
		return plain
	}
	cluster, _ := state.Cluster()
	_, err = identity.ParseAuthority(cluster.CAs(), unseal(cluster.CAKey, "ca-key"))
	must(t, err)
	site := overlay.Site{
		State:       state,
		Secrets:     map[string][]byte{},
		HostKeySeed: unseal(cluster.HostKeySeed, "host-key-seed"),
		Content:     func(d fleet.Digest) ([]byte, error) { return os.ReadFile(filepath.Join(dir, "blobs", d.String())) },
		ImageFile:   func(_ fleet.ImageRef, name string) ([]byte, error) { return os.ReadFile(f.path("image" + name)) },
	}
	if r := cluster.HostKeyRotation; r.Step != "" {
		site.RotatingSeeds = [][]byte{unseal(r.OldSeed, "host-key-seed"), unseal(r.NewSeed, "host-key-seed")}
	}
	site.OwnPaths = state.NodeSecretPaths()
	site.OwnSecrets = func(node string, _ int) (overlay.OwnSecrets, error) {
		own := overlay.OwnSecrets{}
		for _, file := range state.NodeSecrets(node).Files {
			if file.Present.Size > 0 {
				content, err := nodefiles.SealKey(key).Unseal(file.Path, file.Present)
				must(t, err)
				own[file.Path] = content
			}
		}
		return own, nil
	}
	for s := range state.SecretFiles() {
		site.Secrets[s.Path] = unseal(s.Sealed, "secret "+s.Path)
	}
	return site
}

// render returns the files of a node, with their contents.
func render(t *testing.T, site overlay.Site, node string) fleet.NodeFiles {
	t.Helper()
	r := overlay.NewRenderer()
	r.SetSite(&site)
	all, err := r.Render(node, fleet.ImageRef{})
	must(t, err)
	for i, file := range all.Files {
		if len(file.Content) == 0 && !file.Digest.IsZero() {
			all.Files[i].Content, err = site.Content(file.Digest)
			must(t, err)
		}
	}
	return all
}

// boot returns the lease and the kernel's arguments of a machine, as boots.json has them.
func (f fixture) boot(t *testing.T, state fleet.State, mac fleet.MAC) map[string]any {
	t.Helper()
	cluster, _ := state.Cluster()
	plan, err := state.Plan(mac)
	must(t, err)
	pin, err := identity.Pin(cluster.CA)
	must(t, err)
	all := cluster.Controllers
	script := bootline.Boot{Plan: plan, FileServers: all, AgentControllers: all, Pin: pin}
	script.PortNames = netif.BootPortNames(state, plan)
	if strings.Contains(string(f.read(t, "boots.json")), "samara.links=") { // before format 14, no node booted on a bond
		script.Links = netif.BootLinks(state, plan)
	}
	line, err := script.CommandLine()
	must(t, err)
	isTime := func(argument string) bool { return strings.HasPrefix(argument, "samara.time=") }
	arguments := slices.DeleteFunc(strings.Fields(line), isTime)
	return map[string]any{"mac": mac, "lease": lease(t, state, mac), "arguments": arguments}
}

// lease returns the answer to a machine's DHCP request, in the words of busybox's udhcpc.
func lease(t *testing.T, state fleet.State, mac fleet.MAC) map[string]string {
	t.Helper()
	request, err := dhcpv4.NewDiscovery(mac[:],
		dhcpv4.WithRequestedOptions(dhcpv4.OptionHostName, dhcpv4.OptionInterfaceMTU))
	must(t, err)
	parsed, err := dhcp.Parse4(request.ToBytes())
	must(t, err)
	link := netip.MustParsePrefix("10.1.0.1/24")
	reply, decision := dhcp.Answer(parsed,
		dhcp.Context{State: state, Server: link.Addr(), LinkAddresses: []netip.Prefix{link}})
	p := reply.Packet
	if p == nil {
		t.Fatalf("%s gets no lease: %s", mac, decision.Reason)
	}
	words := func(addresses []net.IP) string { return strings.Trim(fmt.Sprint(addresses), "[]") }
	mtu := ""
	if n, err := dhcpv4.GetUint16(dhcpv4.OptionInterfaceMTU, p.Options); err == nil {
		mtu = fmt.Sprint(n)
	}
	return map[string]string{
		"ip":       p.YourIPAddr.String(),
		"subnet":   net.IP(p.SubnetMask()).String(),
		"router":   words(p.Router()),
		"dns":      words(p.DNS()),
		"domain":   p.DomainName(),
		"hostname": p.HostName(),
		"mtu":      mtu,
	}
}
