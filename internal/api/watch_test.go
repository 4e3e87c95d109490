package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/client"
)

var errEnough = errors.New("enough")

// watchUntil watches until a line leads to a revision, and returns all that was told.
func watchUntil(t *testing.T, c *Client, after, until fleet.Revision) ([]Difference, error) {
	t.Helper()
	var all []Difference
	err := c.Watch(t.Context(), WatchOptions{After: after}, func(l WatchLine) error {
		all = append(all, l.Changed...)
		if l.Revision >= until {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return all, err
}

func setRack(t *testing.T, m *memory, rack string) {
	t.Helper()
	n, _ := m.State().Node("n1")
	n.Rack = rack
	propose(t, m, fleet.Put(n))
}

func TestAWatchResumes(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	setRack(t, rig.memory, "r1")
	setRack(t, rig.memory, "r2")
	want := []Difference{{Kind: "node", Name: "n1", Action: "set", Fields: []Field{{Name: "rack", Was: "r1", Is: "r2"}}}}
	all, err := watchUntil(t, c, 4, 5)
	if diff := cmp.Diff(want, all); err != nil || diff != "" {
		t.Errorf("Watch after 4: %v (-want +got):\n%s", err, diff)
	}
	want[0].Fields[0].Was = ""
	all, err = watchUntil(t, c, 3, 5)
	if diff := cmp.Diff(want, all); err != nil || diff != "" {
		t.Errorf("Watch after 3, two changes in one: %v (-want +got):\n%s", err, diff)
	}
	rig.Compact(3)
	if _, err := watchUntil(t, c, 3, 5); !errors.Is(err, fleet.ErrCompacted) {
		t.Errorf("Watch after what is no longer known: %v, want fleet.ErrCompacted", err)
	}
}

func TestAWatchFollows(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	lines, ended := make(chan WatchLine), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		// What this client has seen already is more than what the controller has.
		ended <- c.Watch(ctx, WatchOptions{After: 4}, func(l WatchLine) error { lines <- l; return nil })
	}()
	setRack(t, rig.memory, "r1")
	if l := <-lines; l.Revision != 4 || len(l.Changed) != 0 {
		t.Errorf("first line: %+v, want revision 4 and nothing else", l)
	}
	for i := range 3 {
		if _, err := rig.Propose(t.Context(), fleet.Entry{Command: fleet.Delete(fleet.ObjectNode, "none")}); err == nil {
			t.Fatal("a bad entry was accepted")
		}
		setRack(t, rig.memory, fmt.Sprint("r1", i))
		if l := <-lines; l.Revision < fleet.Revision(6+2*i) || len(l.Changed) != 1 || l.Changed[0].Fields[0].Is != fmt.Sprint("r1", i) {
			t.Errorf("line %d: %+v", i, l)
		}
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("Watch: %v, want Canceled", err)
	}
}

func TestAQuietWatchHasHeartbeats(t *testing.T) {
	rig := newRig(t)
	rig.server.watch.heartbeat = 20 * time.Millisecond // no request has come yet
	beats := 0
	err := rig.local(t).Watch(t.Context(), WatchOptions{}, func(l WatchLine) error {
		if l.Revision != 3 || len(l.Changed) != 0 {
			t.Errorf("line %+v, want a heartbeat at revision 3", l)
		}
		if beats++; beats == 3 {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) {
		t.Errorf("Watch: %v", err)
	}
}

func TestWatchesAreBounded(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	ctx, cancel := context.WithCancel(t.Context())
	ended, begun := make(chan error, maxWatchers), make(chan struct{}, maxWatchers)
	for range maxWatchers {
		go func() {
			first := true
			ended <- c.Watch(ctx, WatchOptions{}, func(WatchLine) error {
				if first {
					begun <- struct{}{}
				}
				first = false
				return nil
			})
		}()
	}
	for range maxWatchers {
		<-begun
	}
	if _, err := c.Do(ctx, newRequest(getWatch, None{}, nil)); !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("one watch too many: %v, want fleet.ErrUnavailable", err)
	}
	cancel()
	for range maxWatchers {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("Watch: %v, want Canceled", err)
		}
	}
}

func TestAWatchGoesOnAtAnotherController(t *testing.T) {
	rig := newRig(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dying, die := context.WithCancel(t.Context())
	dead := make(chan error, 1)
	go func() { dead <- rig.server.Serve(dying, rig.tls(l)) }()
	c := several(t, rig, l.Addr().String(), rig.address)
	racks := []string{"r1", "r2", "r3"}
	setRack(t, rig.memory, racks[0])
	var seen []string
	err = c.Watch(t.Context(), WatchOptions{After: 3}, func(l WatchLine) error {
		for _, d := range l.Changed {
			seen = append(seen, d.Fields[0].Is)
			if len(seen) == len(racks) {
				return errEnough
			}
			if len(seen) == 1 {
				die()
				if err := <-dead; err != nil {
					t.Errorf("Serve: %v", err)
				}
			}
			setRack(t, rig.memory, racks[len(seen)])
		}
		return nil
	})
	if !errors.Is(err, errEnough) || !slices.Equal(seen, racks) {
		t.Errorf("Watch, the first controller having died: %v, saw %v; want %v", err, seen, racks)
	}
	die()
}

func TestABadWatch(t *testing.T) {
	rig := newRig(t)
	_, err := rig.local(t).Do(t.Context(), client.Request{Path: pathOf(getWatch) + "?after=soon"})
	if !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("watch after soon: %v, want ErrInvalid", err)
	}
}

func TestChangesBetweenAnyTwoStates(t *testing.T) {
	rig := newRig(t)
	propose(t, rig.memory, fleet.AddJoinToken{Token: fleet.JoinToken{ID: "t", Hash: fleet.Digest{7}, Expires: time.Now().Add(time.Hour)}})
	before := rig.State()
	keys := []string{"ssh-ed25519 AAAA root@head"}
	ip := func(last byte) []fleet.Interface {
		return []fleet.Interface{{Name: "default", IP: netip.AddrFrom4([4]byte{10, 1, 0, last})}}
	}
	propose(t, rig.memory,
		fleet.Put(fleet.ClusterSettings{AuthorizedKeys: keys}),
		fleet.JoinController{Token: "t", Proof: fleet.Digest{7}, Controller: fleet.Controller{ID: "head2", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Key: fleet.Digest{8}}},
		fleet.Put(fleet.Network{Name: "a", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPOff}),
		fleet.AddImageVersion{Image: "debian", Version: fleet.ImageVersion{Root: blob(5), Torrent: blob(6), Kernel: blob(7), Initramfs: blob(8), Arch: "amd64"}, Holders: []string{"head", "head2"}},
		fleet.DeleteImage{Image: "debian", Version: 1},
		fleet.Put(fleet.Node{Name: "a0", Settings: fleet.Settings{Interfaces: ip(20)}}, fleet.Node{Name: "n2", Settings: fleet.Settings{Interfaces: ip(21)}}),
		fleet.Delete(fleet.ObjectNode, "n1"))
	after := rig.State()
	var got []string
	for _, d := range difference.Between(before, after, nil) {
		got = append(got, fmt.Sprintf("%s %s %s %d", d.Action, d.Kind, d.Name, min(len(d.Fields), 1)))
	}
	want := []string{"set cluster test 1", "add controller head2 1", "add network a 1", "set image debian 1", "delete image debian:1 0", "add image debian:2 1",
		"add node a0 1", "delete node n1 0", "add node n2 1"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("changesBetween (-want +got):\n%s", diff)
	}
	if d := difference.Between(after, after, nil); d == nil || len(d) != 0 {
		t.Errorf("changesBetween a state and itself: %#v, want an empty list", d)
	}
	for _, d := range difference.Between(fleet.State{}, after, nil) {
		if d.Action != "add" {
			t.Errorf("from nothing: %+v", d)
		}
	}
	for _, d := range difference.Between(after, fleet.State{}, nil) {
		if d.Action != "delete" {
			t.Errorf("to nothing: %+v", d)
		}
	}
}

// BenchmarkChangesBetween compares two states of 10,000 nodes between which one node was changed.
func BenchmarkChangesBetween(b *testing.B) {
	nodes := make([]fleet.Node, 2000)
	state := fleet.State{}
	rev := fleet.Revision(0)
	apply := func(c fleet.Command) {
		rev++
		next, err := state.Apply(fleet.Entry{Command: c}, rev)
		if err != nil {
			b.Fatal(err)
		}
		state = next
	}
	for batch := range 5 {
		for i := range nodes {
			nodes[i] = fleet.Node{Name: fmt.Sprintf("n%05d", batch*len(nodes)+i)}
		}
		apply(fleet.Put(slices.Clone(nodes)...))
	}
	before := state
	rack := "r1"
	apply(fleet.Put(fleet.Node{Name: "n05000", Settings: fleet.Settings{Rack: rack}}))
	b.ReportAllocs()
	for b.Loop() {
		if n := len(difference.Between(before, state, nil)); n != 1 {
			b.Fatalf("%d changes", n)
		}
	}
}

// An event is one of those that a server sends.
type event struct {
	id   string
	line WatchLine
}

// readEvents asks for a watch as a browser does, and returns its first events.
func readEvents(t *testing.T, c *Client, path, last string, count int) []event {
	t.Helper()
	headers := []string{"Accept", "text/html, text/event-stream;q=0.9"}
	if last != "" {
		headers = append(headers, lastEventHeader, last)
	}
	resp := plain(t, c, http.MethodGet, path, "", headers...)
	if kind := resp.Header.Get("Content-Type"); kind != "text/event-stream" || resp.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s %s, want events", path, resp.Status, kind)
	}
	var all []event
	var now event
	for lines := bufio.NewScanner(resp.Body); len(all) < count && lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), ": ")
		switch name {
		case "id":
			now.id = value
		case "data":
			if err := json.Unmarshal([]byte(value), &now.line); err != nil {
				t.Fatal(err)
			}
		case "":
			all = append(all, now)
			now = event{}
		default:
			t.Fatalf("line %q is of no event", lines.Text())
		}
	}
	if len(all) < count {
		t.Fatalf("GET %s: %d events, want %d", path, len(all), count)
	}
	return all
}

func TestAWatchInEvents(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	setRack(t, rig.memory, "r1")
	setRack(t, rig.memory, "r2")
	all := readEvents(t, c, "/v1/watch?after=3", "", 2)
	if all[0].id != "3" || len(all[0].line.Changed) != 0 {
		t.Errorf("the first event is %+v, want revision 3 and nothing else", all[0])
	}
	if all[1].id != "5" || len(all[1].line.Changed) != 1 || all[1].line.Changed[0].Fields[0].Is != "r2" {
		t.Errorf("the second event is %+v, want revision 5 and rack r2", all[1])
	}
	again := readEvents(t, c, "/v1/watch?after=3", "4", 2)
	if again[0].id != "4" || again[1].line.Changed[0].Fields[0].Was != "r1" {
		t.Errorf("a browser that has seen revision 4: %+v, want what came after it", again)
	}
}
