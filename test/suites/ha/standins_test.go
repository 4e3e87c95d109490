//go:build system

package ha

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// execute runs a program on the controller's host.
func (h *head) execute(t *testing.T, program string, args ...string) {
	t.Helper()
	_, err := h.Host.Output(t.Context(), program, args...)
	must(t, err)
}

// roomyDisk is a size with which a disk is not low. It takes only as much memory as it has data.
const roomyDisk = 4 << 30

func resize(t *testing.T, d *lab.Disk, size int64) {
	t.Helper()
	must(t, unix.Mount("", d.Dir, "", unix.MS_REMOUNT, "size="+strconv.FormatInt(size, 10)))
}

// image imports a tiny image unless the scene has it, and returns its name.
func (s *scene) image(t *testing.T, name string) string {
	t.Helper()
	if s.images[name] == "" {
		s.images[name] = filepath.Join(s.dir, name+".tar")
		must(t, swarmlab.WriteRootfs(s.images[name], 1<<10, uint64(len(s.images))))
		s.samara(t, "image", "import", s.images[name], name)
	}
	return name
}

// imageWith imports a new image with further files. Those in its top directory become modules of its kernel.
func (s *scene) imageWith(t *testing.T, name string, files fs.FS) string {
	t.Helper()
	root, bare := t.TempDir(), filepath.Join(s.dir, name+".tar")
	must(t, swarmlab.WriteRootfs(bare, 1<<10, 0))
	must(t, os.CopyFS(root, files))
	s.voters[0].execute(t, "sh", "-ec", `cd "$0"; tar -xf "$1"; modules=$(echo usr/lib/modules/*)
		for file in $(find . -maxdepth 1 -name '*.ko' -printf '%f '); do
			mv $file $modules; echo $file: >>$modules/modules.dep
		done`, root, bare)
	s.samara(t, "image", "import", root, name)
	return name
}

// loseBlob imports the image "lost", and removes its torrent from the disks of all controllers.
func (s *scene) loseBlob(t *testing.T) {
	t.Helper()
	v, err := s.voters[0].Image(t.Context(), s.image(t, "lost"))
	must(t, err)
	for _, h := range s.running() {
		eventually(t, h.Host.ID+" to get the image", func() (bool, string) {
			err := h.lacks(v.Blobs())
			return err == nil, fmt.Sprint(err)
		})
	}
	for _, h := range s.running() {
		must(t, os.Remove(h.BlobPath(v.Torrent)))
	}
	s.samara(t, "node", "add", "later") // controllers look at their blobs after each change
}

// bmc starts a fake BMC for the node of the problem, and returns the flags that name it. x.undo then boots the machine
// without a fault, if the BMC has switched it, and x.print prints on its console.
func (x *trial) bmc(t *testing.T) []string {
	t.Helper()
	address := netip.AddrFrom4([4]byte{10, 77, 0, byte(160 + len(x.machines))})
	_, err := x.network.Output(t.Context(), "ip", "address", "add", address.String(), "dev", lab.Bridge)
	must(t, err)
	var conn *net.UDPConn
	must(t, x.network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: address.AsSlice(), Port: 623})
		return err
	}))
	bmc, err := ipmi.Start(conn)
	must(t, err)
	t.Cleanup(bmc.Close)
	x.print = bmc.Print
	x.undo = func() {
		switches := func(request string) bool { return strings.HasPrefix(request, "Chassis Control") }
		if requests := bmc.Requests(); !slices.ContainsFunc(requests, switches) {
			t.Errorf("the BMC of %s was asked %q, and has not switched it", x.node, requests)
		}
		x.machines[x.node].switchOn(t, x.voters[0], sound)
	}
	return []string{"--ipmiaddr", address.String(), "--ipmiuser", "admin", "--ipmipass", "secret"}
}

// startRedfish starts a Redfish BMC for the machine with a MAC address, at an address with a last byte. It returns the
// flags that name it.
func (s *site) startRedfish(t *testing.T, last byte, mac string) (*redfish.Server, []string) {
	t.Helper()
	address := netip.AddrFrom4([4]byte{10, 77, 0, last})
	_, err := s.network.Output(t.Context(), "ip", "address", "add", address.String(), "dev", lab.Bridge)
	must(t, err)
	l, err := s.network.Listen(netip.AddrPortFrom(address, 443))
	must(t, err)
	bmc := redfish.StartAs(l, personality.IDRAC, nil)
	t.Cleanup(bmc.Close)
	bmc.On = true
	bmc.Add(bmc.System+"/EthernetInterfaces", "3", redfish.Object{"MACAddress": mac})
	return bmc, []string{
		"--bmc-driver", "redfish", "--bmc-address", address.String(), "--bmc-certificate", bmc.Fingerprint(),
		"--bmc-user", "admin", "--bmc-password", "secret",
	}
}

// bootWithRedfish boots the node of the problem with a Redfish BMC, at an address with a last byte.
func (x *trial) bootWithRedfish(t *testing.T, last byte, flags ...string) *redfish.Server {
	t.Helper()
	bmc, named := x.startRedfish(t, last, x.boot(t, sound).MAC)
	x.samara(t, slices.Concat([]string{"node", "set", x.node}, withDefaults(flags, named...))...)
	return bmc
}

// broadcast has a machine send a DHCP request with a MAC address until a controller shows the problem, and then each
// minute until x.undo.
func (x *trial) broadcast(t *testing.T, m *machine, mac string, modifiers ...dhcpv4.Modifier) {
	t.Helper()
	address, err := net.ParseMAC(mac)
	must(t, err)
	request, err := dhcpv4.New(append(modifiers, dhcpv4.WithHwAddr(address))...)
	must(t, err)
	var conn net.PacketConn
	must(t, m.Do(func() (err error) {
		conn, err = nclient4.NewRawUDPConn(lab.Port, dhcpv4.ClientPort)
		return err
	}))
	x.undo = func() { _ = conn.Close() }
	t.Cleanup(x.undo)
	send := func() error {
		_, err := conn.WriteTo(request.ToBytes(), nclient4.DefaultServers)
		return err
	}
	go func() {
		for retry.Sleep(t.Context(), time.Minute) == nil {
			if send() != nil {
				return
			}
		}
	}()
	eventually(t, "a controller to receive the request", func() (bool, string) {
		must(t, send())
		problems := x.voters[0].problems(t)
		_, has := x.among(problems)
		return has, fmt.Sprint(problems)
	})
}

// withNeighbourLimit returns a script that runs a program with files of the site in place of the kernel's settings for
// neighbours, and writes a limit there. The mount ends with the program, since ip netns exec unshares mounts.
func (s *site) withNeighbourLimit(t *testing.T, program string, limit int) string {
	t.Helper()
	dir, script := filepath.Join(s.dir, "neigh"), filepath.Join(s.dir, "limited-"+filepath.Base(program))
	text := fmt.Sprintf("#!/bin/sh -e\nmount --bind %s /proc/sys/net/ipv4/neigh\nexec %s \"$@\"\n", dir, program)
	must(t, errors.Join(
		os.MkdirAll(filepath.Join(dir, "default"), 0o755),
		os.WriteFile(filepath.Join(dir, "default/gc_thresh2"), fmt.Appendln(nil, limit/2), 0o644),
		os.WriteFile(filepath.Join(dir, "default/gc_thresh3"), fmt.Appendln(nil, limit), 0o644),
		os.WriteFile(script, []byte(text), 0o755)))
	return script
}

// joinWithClock makes h a controller that only answers heartbeats, with a clock that is ahead. It returns the function
// that sets the clock.
func (h *head) joinWithClock(t *testing.T, at *head, ahead time.Duration) (set func()) {
	t.Helper()
	must(t, h.Join(t.Context(), at.Controller))
	keys := filepath.Join(h.Dir, "keys/controller")
	pair, err := tls.LoadX509KeyPair(keys+".crt", keys+".key")
	must(t, err)
	l, err := h.Host.Listen(netip.AddrPortFrom(h.Host.Address, fleet.DefaultPorts.Control))
	must(t, err)
	var right atomic.Bool
	routes := http.NewServeMux()
	routes.HandleFunc("/v1/peer/heartbeat", func(w http.ResponseWriter, _ *http.Request) {
		answer := api.Heartbeat{ID: h.Host.ID, Format: fleet.Format, Time: time.Now()}
		if !right.Load() {
			answer.Time = answer.Time.Add(ahead)
		}
		_ = json.NewEncoder(w).Encode(answer) // the next heartbeat follows
	})
	server := &http.Server{
		Handler:   routes,
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{pair}},
		ErrorLog:  log.New(io.Discard, "", 0), // the leader tries Raft
	}
	go func() { _ = server.ServeTLS(l, "", "") }()
	t.Cleanup(func() { _ = server.Close() })
	return func() { right.Store(true) }
}

// backdateKeys restores the only controller of a cluster from a backup whose CA was made at a time.
// It also adds the user mia, whose certificate has ten days left.
func (h *head) backdateKeys(t *testing.T, made time.Time) {
	t.Helper()
	backup, dir := filepath.Join(h.site.dir, "backup"), t.TempDir()
	h.samara(t, "user", "add", "mia", "--dir", filepath.Join(h.site.dir, "mia"))
	h.samara(t, "backup", backup, "--blobs=false")
	h.Kill()
	h.execute(t, "tar", "-xf", backup, "-C", dir)
	read := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		return content
	}
	was := read("state.json")
	state, err := fleet.ReadState(bytes.NewReader(was))
	must(t, err)
	cluster, _ := state.Cluster()
	ca, key, err := identity.NewAuthority(cluster.Name, made)
	must(t, err)
	sealed, err := sealing.Seal(read("seal.key"), key, "ca-key")
	must(t, err)
	encode := base64.StdEncoding.EncodeToString
	mia, _ := state.User("mia")
	life := func(daysAgo int) string {
		at := func(t time.Time) string { return t.AddDate(0, 0, -daysAgo).Format(time.RFC3339Nano) }
		return fmt.Sprintf(`"issued":%q,"expires":%q`, at(mia.Certificates[0].Issued), at(mia.Certificates[0].Expires))
	}
	older := strings.NewReplacer(encode(cluster.CA), encode(ca), encode(cluster.CAKey), encode(sealed), life(0), life(80))
	is := older.Replace(string(was))
	sum := func(content []byte) []byte { return fmt.Appendf(nil, "%x", sha256.Sum256(content)) }
	sums := bytes.Replace(read("SHA256SUMS"), sum(was), sum([]byte(is)), 1)
	must(t, errors.Join(
		os.WriteFile(filepath.Join(dir, "state.json"), []byte(is), 0o600),
		os.WriteFile(filepath.Join(dir, "SHA256SUMS"), sums, 0o600),
		os.RemoveAll(h.Dir)))
	h.execute(t, "tar", "-cf", backup, "-C", dir, "about.json", "state.json", "seal.key", "SHA256SUMS")
	h.samara(t, h.restoring(backup)...)
	h.serve(t)
}

// slurmSays gives all controllers a shell script as scontrol and squeue.
func (s *scene) slurmSays(t *testing.T, script string) {
	t.Helper()
	s.voters[0].execute(t, "sh", "-ec", `mkdir -p "$0"; cd "$0"; printf '#!/bin/sh\n%s\n' "$1" >scontrol
		chmod +x scontrol; ln -s scontrol squeue`, s.voters[0].Bin, script)
}

// slurmRefusal returns the path of a file that a script of slurmSays may look for.
func (s *scene) slurmRefusal() string { return filepath.Join(s.dir, "slurm-refuses") }
