package controller

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/importer/prerelease"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/release"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/raftstore"
)

// RestoreOptions describe the controller to create from a backup.
type RestoreOptions struct {
	Dir      string // of the controller; made if absent
	File     string // the backup
	ID       string // the name of the only controller that the restored cluster will have
	Address  netip.Addr
	Ports    fleet.Ports
	DryRun   bool                    // do all that can fail, but leave nothing behind
	Progress func(done, total int64) // in bytes of the backup; may be nil
}

// A RestorePlan describes a restore.
type RestorePlan struct {
	Cluster      string         `json:"cluster"`
	Made         time.Time      `json:"made"` // time of the backup
	Revision     fleet.Revision `json:"revision"`
	Nodes        int            `json:"nodes"`
	Images       int            `json:"images"`
	Networks     int            `json:"networks"`
	Users        []string       `json:"users"` // with valid certificates at the time of the backup
	Blobs        int            `json:"blobs"`
	BlobBytes    int64          `json:"blob_bytes"`
	MissingBlobs []string       `json:"missing_blobs"` // images, as NAME:VERSION, of which the backup lacks blobs
	Controllers  []string       `json:"controllers"`   // of the backup; all but ID are left out
	ID           string         `json:"id"`
	Address      netip.Addr     `json:"address"`
	Steps        []string       `json:"steps"` // for people

	Stale []StaleSetting `json:"stale_settings,omitempty"`

	// Paused are the rollouts and other operations that were unfinished in the backup, by name.
	Paused []string `json:"paused_operations,omitempty"`
}

const restoreAuthor = "samara restore"

// ErrBackup means that a file is not a backup, or not a complete one.
var ErrBackup = errors.New("not a whole backup")

// Limits for entries that are read into memory, in bytes.
const (
	maxBackupText  = 1 << 20
	maxBackupState = 1 << 30
)

// Restore creates the only controller of a cluster from a backup: its configuration, certificate authority and keys, and the images if the
// backup contains them. Nodes continue to trust it. The whole backup is checked before anything is written. The error wraps ErrBackup if it is
// damaged, and fleet.ErrExists if o.Dir holds a controller.
func Restore(ctx context.Context, o RestoreOptions) (RestorePlan, error) {
	if err := fleet.CheckName("controller", o.ID); err != nil {
		return RestorePlan{}, err
	}
	f, err := os.Open(o.File)
	if err != nil {
		return RestorePlan{}, fmt.Errorf("backup: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return RestorePlan{}, fmt.Errorf("backup: %w", err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return RestorePlan{}, fmt.Errorf("%w backup %s: it is read twice, so it cannot be a pipe; save it to a file first",
			fleet.ErrInvalid, o.File)
	}
	progress := o.Progress
	if progress == nil {
		progress = func(int64, int64) {}
	}
	total := 2 * info.Size()
	b, err := checkBackup(&countingReader{&contextReader{ctx, f}, 0, func(n int64) { progress(n, total) }})
	if err != nil {
		return RestorePlan{}, fmt.Errorf("%s: %w", o.File, err)
	}
	own, err := newKeyPair()
	if err != nil {
		return RestorePlan{}, err
	}
	state, err := b.withSingleController(o, own)
	if err != nil {
		return RestorePlan{}, err
	}
	now := time.Now().UTC()
	if state, err = rollout.PauseForRestore(state, now, restoreAuthor); err != nil {
		return RestorePlan{}, err
	}
	plan := b.plan(o)
	plan.addOrders(state)
	if state.Format() > b.state.Format() {
		plan.Steps = append(plan.Steps, fmt.Sprintf("raise the cluster's format from %d to %d for the address %s: "+
			"controllers then need %s", b.state.Format(), state.Format(), o.Address, release.ForFormat(state.Format())))
	}
	d := dir(o.Dir)
	if d.initialised() {
		return plan, d.errExists()
	}
	if err := ownAddress(o.Address); err != nil {
		return plan, err
	}
	if err := d.checkRoom(b.blobs); err != nil {
		return plan, err
	}
	if o.DryRun {
		if d, err = d.scratch(); err != nil {
			return plan, err
		}
		defer os.RemoveAll(string(d))
	}
	unlock, err := d.createAndLock()
	if err != nil {
		return plan, err
	}
	defer unlock()
	if err := d.removeIncomplete(); err != nil {
		return plan, err
	}
	if !o.DryRun { // the blobs are verified, and there is room for them
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return plan, fmt.Errorf("backup: %w", err)
		}
		again := &countingReader{&contextReader{ctx, f}, info.Size(), func(n int64) { progress(n, total) }}
		if err := d.restoreBlobs(again); err != nil {
			return plan, err
		}
	}
	cluster, _ := state.Cluster()
	me := self{ID: o.ID, Cluster: cluster.Name, ClusterID: cluster.ID, Address: o.Address, Ports: o.Ports}
	if err := d.issueKeys(b.authority, cluster.CAs(), b.seal, own, me); err != nil {
		return plan, err
	}
	if err := raftstore.Seed(d.path("raft"), state, o.ID, controlAddress(o.Address, o.Ports)); err != nil {
		return plan, err
	}
	return plan, d.writeSelf(me)
}

// nearest returns d, or else the nearest directory above it that exists.
func (d dir) nearest() string {
	for path := filepath.Clean(string(d)); ; path = filepath.Dir(path) {
		if _, err := os.Lstat(path); err == nil || path == filepath.Dir(path) {
			return path
		}
	}
}

// checkRoom returns an error if d cannot take a restore with some blobs, which are sizes by digest.
func (d dir) checkRoom(blobs map[string]int64) error {
	if err := d.checkContents(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var need int64
	for digest, size := range blobs {
		if _, err := os.Stat(d.path("blobs", digest)); err != nil { // an interrupted restore has left some
			need += size
		}
	}
	var disk unix.Statfs_t
	err := unix.Statfs(d.nearest(), &disk)
	if free := int64(disk.Bavail) * disk.Bsize; err == nil && disk.Blocks > 0 && free < need {
		return fmt.Errorf("%s: %w: the backup needs %d MiB, and %d MiB are free; make room, or name another --dir",
			d, unix.ENOSPC, need>>20+1, free>>20)
	}
	return nil
}

// scratch creates a private directory where d is or will be, in which a dry run meets the same filesystem and rights.
func (d dir) scratch() (dir, error) {
	name, err := os.MkdirTemp(d.nearest(), "samara-dry-run-*.new")
	if err != nil {
		return d, fmt.Errorf("cannot write %s: %w; run as root, or name another --dir", d, err)
	}
	return dir(name), nil
}

// refusePrerelease returns an error with the way to a restore if cf7c2ef wrote d. It changes nothing in d, so that
// cf7c2ef can still back it up. The CA is checked first, which spares other controllers a second reading of their log.
func (d dir) refusePrerelease(me self) error {
	if ca, err := d.read("keys", "ca.crt"); err != nil || !identity.IsPrerelease(ca) {
		return nil
	}
	_, err := raftstore.Inspect(d.path("raft"), me.ID)
	if !errors.Is(err, fleet.ErrUndecodable) && !errors.Is(err, fleet.ErrSnapshot) {
		return nil
	}
	ports := ""
	if p := me.Ports; p != fleet.DefaultPorts {
		ports = fmt.Sprintf(" --port-control %d --port-boot %d --port-swarm %d --port-gossip %d",
			p.Control, p.Boot, p.Swarm, p.Gossip)
	}
	return fmt.Errorf("%s was written by a development version from before 0.1.0, and is unchanged. "+
		"Start that version again, and run with it: samara backup full.backup --blobs; then stop all controllers, "+
		"move the directory away, and run with this version: samara restore full.backup --dir %s --id %s --address %s%s",
		d, phrase.ShellWord(string(d)), me.ID, me.Address, ports)
}

// A backupContents is the content of a backup that was checked.
type backupContents struct {
	Backup
	state     fleet.State
	seal      []byte
	authority *identity.Authority
	notes     []string // steps that the conversion of its state adds to the plan
}

// checkBackup reads a backup, verifies all of it, and opens its certificate authority.
func checkBackup(r io.Reader) (backupContents, error) {
	b := backupContents{Backup: Backup{blobs: map[string]int64{}}}
	var about, snapshot []byte
	err := visitBackup(r, func(name string, size int64, r io.Reader) (err error) {
		switch {
		case name == backupAbout:
			about, err = readBounded(r, maxBackupText)
		case name == backupState:
			snapshot, err = readBounded(r, maxBackupState)
		case name == backupSeal:
			b.seal, err = readBounded(r, maxBackupText)
		case strings.HasPrefix(name, backupBlobs):
			b.blobs[strings.TrimPrefix(name, backupBlobs)] = size
		default:
			return fmt.Errorf("%w: it holds %q", ErrBackup, name)
		}
		if err != nil {
			return fmt.Errorf("%w: %s: %w", ErrBackup, name, err)
		}
		return nil
	})
	switch {
	case err != nil:
		return b, err
	case json.Unmarshal(about, &b.head) != nil || snapshot == nil:
		return b, fmt.Errorf("%w: the cluster's state is missing", ErrBackup)
	case b.head.Format > backupFormat:
		return b, fmt.Errorf("%w that this release can read: samara %s made it; install that or a later one", ErrBackup, b.head.Version)
	}
	if prerelease.Wrote(snapshot) {
		b.state, b.notes, err = prerelease.Convert(snapshot, b.seal)
	} else {
		b.state, err = fleet.ConvertState(bytes.NewReader(snapshot))
	}
	if err != nil {
		return b, err
	}
	cluster, ok := b.state.Cluster()
	if !ok {
		return b, fmt.Errorf("%w: its state is empty", ErrBackup)
	}
	plain, err := sealing.Unseal(b.seal, cluster.CAKey, sealing.AboutCAKey)
	if err != nil {
		return b, fmt.Errorf("%w: its %s does not open its secrets, because a controller had a damaged one; "+
			"use an earlier backup, or that of another controller", ErrBackup, backupSeal)
	}
	b.authority, err = identity.ParseAuthority(cluster.CAs(), plain)
	return b, err
}

func readBounded(r io.Reader, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err == nil && int64(len(text)) > limit {
		err = fmt.Errorf("it has more than %d bytes", limit)
	}
	return text, err
}

// visitBackup calls visit for every entry but the checksums, and then verifies these.
func visitBackup(r io.Reader, visit func(name string, size int64, r io.Reader) error) error {
	in := tar.NewReader(r)
	var sums bytes.Buffer
	for {
		h, err := in.Next()
		if err != nil {
			return fmt.Errorf("%w: %s is missing at its end, so that it was cut off or is something else (%w)", ErrBackup, backupSums, err)
		}
		if h.Name == backupSums {
			return checkSums(in, sums.String())
		}
		sum := sha256.New()
		entry := io.TeeReader(in, sum)
		if err := visit(h.Name, h.Size, entry); err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, entry); err != nil {
			return fmt.Errorf("%w: %s: %w", ErrBackup, h.Name, err)
		}
		got := hex.EncodeToString(sum.Sum(nil))
		if digest, isBlob := strings.CutPrefix(h.Name, backupBlobs); isBlob && digest != got {
			return fmt.Errorf("%w: %s is damaged", ErrBackup, h.Name)
		}
		fmt.Fprintf(&sums, "%s  %s\n", got, h.Name)
	}
}

// checkSums compares the backup's checksums with those of the entries that were read.
func checkSums(r io.Reader, want string) error {
	got, err := io.ReadAll(io.LimitReader(r, int64(len(want))+1))
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrBackup, backupSums, err)
	}
	if string(got) == want {
		return nil
	}
	for line := range strings.Lines(want) {
		if !strings.Contains(string(got), line) {
			return fmt.Errorf("%w: %s is damaged", ErrBackup, strings.TrimSpace(line[min(66, len(line)):]))
		}
	}
	return fmt.Errorf("%w: %s is damaged", ErrBackup, backupSums)
}

// withSingleController returns the state with the new controller as the only one.
func (b backupContents) withSingleController(o RestoreOptions, own keyPair) (fleet.State, error) {
	before, _ := b.state.Cluster()
	if _, existed := before.Controller(o.ID); !existed { // a fault of the backup must not keep it from being restored
		if err := rules.CheckControllerName(b.state, o.ID); err != nil {
			return fleet.State{}, err
		}
	}
	replace := fleet.Entry{
		Command: &fleet.ReplaceControllers{
			Controllers: []fleet.Controller{{ID: o.ID, Address: o.Address, Ports: o.Ports, Key: own.digest}},
		},
		At: time.Now().UTC(), Author: restoreAuthor,
		Message: "restored from the backup of " + b.head.Made.Format(time.RFC3339),
	}
	state, raise := b.state, replace
	var err error
	if format, _ := replace.Format(); format > state.Format() { // as for the first IPv6 address
		raise.Command = &fleet.SetFormat{Format: format}
		state, err = state.Apply(raise, state.Revision()+1)
	}
	if err == nil {
		state, err = state.Apply(replace, state.Revision()+1)
	}
	if err != nil {
		return fleet.State{}, fmt.Errorf("make controller %s the only one: %w", o.ID, err)
	}
	return state, nil
}

// plan returns what restoring b does.
func (b backupContents) plan(o RestoreOptions) RestorePlan {
	cluster, _ := b.state.Cluster()
	p := RestorePlan{Cluster: cluster.Name, Made: b.head.Made, Revision: b.state.Revision(), Nodes: b.state.CountNodes(),
		Blobs: len(b.blobs), ID: o.ID, Address: o.Address, MissingBlobs: []string{}, Controllers: []string{}, Users: []string{}}
	for _, size := range b.blobs {
		p.BlobBytes += size
	}
	p.Networks = len(slices.Collect(b.state.Networks()))
	now := time.Now()
	for u := range b.state.Users() {
		if _, some := u.Unexpired(now); some {
			p.Users = append(p.Users, u.Name)
		}
	}
	for img := range b.state.Images() {
		for _, v := range img.Versions {
			p.Images++
			for _, one := range v.Blobs() {
				if b.blobs[one.Digest.String()] != one.Size {
					p.MissingBlobs = append(p.MissingBlobs, fleet.ImageRef{Name: img.Name, Version: v.Number}.String())
					break
				}
			}
		}
	}
	for _, c := range cluster.Controllers {
		p.Controllers = append(p.Controllers, c.ID)
	}
	p.Steps = []string{
		fmt.Sprintf("make %s at %s the only controller of cluster %s, with its authority and keys", o.ID, o.Address, cluster.Name),
		fmt.Sprintf("restore revision %d; nodes: %d, image versions: %d, networks: %d", p.Revision, p.Nodes, p.Images, p.Networks),
	}
	if b.head.NoQuorum {
		p.Steps = append(p.Steps, "restore a backup that was made without a quorum, and may lack earlier changes; "+
			"prefer one with a higher revision")
	}
	if len(p.Users) > 0 {
		p.Steps = append(p.Steps, "let users in as they were let in then: "+strings.Join(p.Users, ", ")+"; for those who were deleted since: samara user delete USER")
	}
	if _, err := b.state.SSO(); err == nil {
		p.Steps = append(p.Steps, "accept logins by single sign-on that were revoked since the backup, and list none "+
			"of the present ones; to end all logins: samara sso revoke")
	}
	if p.Blobs > 0 {
		p.Steps = append(p.Steps, fmt.Sprintf("restore %d blobs of images and overlays", p.Blobs))
	}
	if len(p.MissingBlobs) > 0 {
		p.Steps = append(p.Steps, "leave out what the backup does not hold: "+strings.Join(p.MissingBlobs, ", ")+
			" must be imported again before a node can boot from it; "+
			"to forget a version that no node needs: samara image delete IMAGE:VERSION")
	}
	for n := range b.state.Networks() {
		if n.DHCP != fleet.DHCPOff && n.IsIPv6() != o.Address.Is6() {
			p.Steps = append(p.Steps, fmt.Sprintf("serve network %s only if this machine also has an address in %s, "+
				"which is of the other address family", n.Name, n.Subnet))
		}
	}
	p.Stale = staleSettings(b.state, o.ID, o.Address)
	taken := takenSettings(b.state, o.ID, o.Address)
	p.Steps = slices.Concat(p.Steps, settingSteps(staleStep, p.Stale), settingSteps(takenStep, taken), b.notes)
	return p
}

// restoreBlobs writes the blobs of a backup into the controller's store. Existing blobs are overwritten with the same content.
func (d dir) restoreBlobs(r io.Reader) error {
	store, err := blob.Open(d.path("blobs"))
	if err != nil {
		return err
	}
	return visitBackup(r, func(name string, _ int64, r io.Reader) error {
		digest, isBlob := strings.CutPrefix(name, backupBlobs)
		if !isBlob {
			return nil
		}
		w, err := store.Create()
		if err != nil {
			return err
		}
		defer w.Abort()
		if _, err := io.Copy(w, r); err != nil {
			return fmt.Errorf("blob %s: %w", digest, err)
		}
		_, err = w.Commit()
		return err
	})
}

// A countingReader reports how much was read through it.
type countingReader struct {
	r    io.Reader
	n    int64
	tell func(int64)
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	c.tell(c.n)
	return n, err
}

// addOrders adds the orders that are open in a restored state to its plan.
func (p *RestorePlan) addOrders(state fleet.State) {
	step := func(format string, args ...any) { p.Steps = append(p.Steps, fmt.Sprintf(format, args...)) }
	for _, one := range outage.WithOperations(state) {
		if one.State.Ended() {
			continue
		}
		p.Paused = append(p.Paused, one.Name)
		step("pause %s %s, which was unfinished; to go on: samara %[1]s resume %[2]s; "+
			"to end it: samara %[1]s abort %[2]s", one.Noun(), one.Name)
		if nodes := one.Flashing(); len(nodes) > 0 {
			step("keep protecting %s from resets, without ordering the firmware update again; "+
				"if no update runs there: samara rollout abort %s --force", fleet.NodeRange(nodes), one.Name)
		}
	}
	if stop, _ := state.Stopped(); stop.State.Ended() {
		step("keep jobs from all nodes, since %s had stopped the cluster; to end that: samara cluster start --no-power",
			stop.Name)
	}
	cluster, _ := state.Cluster()
	if cluster.Rotating() {
		step("accept the cluster's old keys beside the new ones, since their rotation was unfinished; " +
			"to reject them: samara cluster rotate-keys --finish")
	}
	if cluster.HostKeyRotation.Step != "" {
		step("accept the old SSH host keys of nodes beside the new ones, since their rotation was unfinished; " +
			"to go on: samara cluster rotate-host-keys")
	}
	var maintained, wiped []string
	for m := range state.Maintenances() {
		maintained = append(maintained, m.Node)
	}
	if len(maintained) > 0 {
		step("put %s into maintenance again; jobs that have begun there since the backup may still run",
			fleet.NodeRange(maintained))
	}
	for w := range state.Wipes() {
		if w.IsOpen() && w.Result == nil {
			wiped = append(wiped, w.Node)
		}
	}
	if len(wiped) > 0 {
		step("postpone the pending wipe of %s; to confirm it again: samara node wipe NODES; "+
			"to keep the data: samara node wipe NODES --cancel", fleet.NodeRange(wiped))
	}
}
