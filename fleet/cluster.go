package fleet

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A Cluster is what holds for all nodes and controllers.
type Cluster struct {
	Name           string       `json:"name"`
	ID             string       `json:"id"`            // random, so that two clusters never mistake each other
	CA             []byte       `json:"ca"`            // PEM: the certificate that vouches for every controller, node and user
	CAKey          Secret       `json:"ca_key"`        // sealed with a key that only controllers have
	MeshKey        Secret       `json:"mesh_key"`      // 32 bytes: encrypts gossip among controllers
	IDKey          Secret       `json:"id_key"`        // 32 bytes: machine ids are derived from it
	HostKeySeed    Secret       `json:"host_key_seed"` // sealed like CAKey: the SSH host keys of nodes are derived from it
	AuthorizedKeys []string     `json:"authorized_keys,omitempty"`
	Controllers    []Controller `json:"controllers"` // in the order they joined
	Seeding        Seeding      `json:"seeding,omitzero"`
	Format         int          `json:"format,omitempty"` // see State.Format; 0 means 1
	Revision       Revision     `json:"revision,omitempty"`

	OverlayVersion int `json:"overlay_version,omitempty" since:"2"` // see State.OverlayVersion; 0 means 1

	ImageHash ImageHash `json:"image_hash,omitempty" since:"4"`

	// TPMCAs are the DER certificates of the vendors whose TPMs nodes may enroll. Without any, they may enroll every TPM.
	TPMCAs [][]byte `json:"tpm_cas,omitempty" since:"9"`

	DisksEnabled bool `json:"disks_enabled,omitempty" since:"6"` // see State.DisksEnabled

	Services
	Limits

	// While the keys are rotated, the old ones are accepted as well.
	OldCA      []byte `json:"old_ca,omitempty"` // PEM: the CA signed by the one before, and that one
	OldMeshKey Secret `json:"old_mesh_key,omitempty"`

	HostKeyRotation HostKeyRotation `json:"host_key_rotation,omitzero" since:"18"`

	// KubernetesSeed is the cluster's first HostKeySeed, once that was replaced. The passwords of nodes for k3s and RKE2
	// are still derived from it, because their servers refuse a node whose password has changed.
	KubernetesSeed Secret `json:"kubernetes_seed,omitempty" since:"18"`
}

// A HostKeyRotation is an unfinished replacement of the nodes' SSH host keys. While it lasts, the lists of known hosts
// have the keys of both seeds. The zero value means that there is none.
type HostKeyRotation struct {
	Step     HostKeyStep `json:"step"`     // the last one: HostKeysStart or HostKeysSwitch
	Revision Revision    `json:"revision"` // of that step
	OldSeed  Secret      `json:"old_seed"` // sealed like Cluster.HostKeySeed, which is one of these two
	NewSeed  Secret      `json:"new_seed"`
}

// A HostKeyStep is a step of a HostKeyRotation.
type HostKeyStep string

// The steps.
const (
	HostKeysStart  HostKeyStep = "start"  // the lists of known hosts get the new keys
	HostKeysSwitch HostKeyStep = "switch" // nodes get the new keys when they boot
	HostKeysFinish HostKeyStep = "finish" // the lists lose the old keys
	HostKeysCancel HostKeyStep = "cancel" // in the place of the switch: the lists lose the new keys
)

// CAs returns the certificates of all CAs that the cluster accepts, in PEM. The first one issues certificates.
func (c Cluster) CAs() []byte { return slices.Concat(c.CA, c.OldCA) }

// Rotating reports whether the old keys are still accepted after a RotateKeys.
func (c Cluster) Rotating() bool { return len(c.OldCA) > 0 }

// MaxAuthorizedKeys bounds the keys that a node's root account accepts.
const MaxAuthorizedKeys = 256

func (c Cluster) check() error {
	if err := CheckName("cluster", c.Name); err != nil {
		return err
	}
	if c.ID == "" || len(c.CA) == 0 || len(c.CAKey) == 0 {
		return fmt.Errorf("%w cluster %s: without an id, a CA certificate or its key", ErrInvalid, c.Name)
	}
	for _, k := range [...]struct {
		what string
		key  Secret
	}{{"mesh", c.MeshKey}, {"id", c.IDKey}} {
		if len(k.key) != 32 {
			return fmt.Errorf("%w cluster %s: the %s key has %d bytes, want 32", ErrInvalid, c.Name, k.what, len(k.key))
		}
	}
	if err := c.checkControllers(); err != nil {
		return err
	}
	if err := c.Seeding.check(); err != nil {
		return err
	}
	if err := c.ImageHash.check(); err != nil {
		return err
	}
	if err := cmp.Or(c.Services.check(), c.Limits.check()); err != nil {
		return err
	}
	return checkAuthorizedKeys(c.AuthorizedKeys)
}

// checkControllers validates the controllers, each alone and beside the others.
func (c Cluster) checkControllers() error {
	if len(c.Controllers) == 0 {
		return fmt.Errorf("%w cluster %s: no controller", ErrInvalid, c.Name)
	}
	for _, ctl := range c.Controllers {
		if err := cmp.Or(ctl.check(), ctl.checkFamily(c.Controllers[0])); err != nil {
			return err
		}
		if ctl.Address.Is6() && c.Format < ipv6Format {
			return fmt.Errorf("%w address %s of controller %s: IPv6 needs format %d",
				ErrInvalid, ctl.Address, ctl.ID, ipv6Format)
		}
	}
	if len(c.Controllers) > MaxControllers {
		return fmt.Errorf("%w cluster %s: %d controllers, at most %d", ErrInvalid, c.Name, len(c.Controllers), MaxControllers)
	}
	for at, ctl := range c.Controllers {
		for _, other := range c.Controllers[:at] {
			if ctl.ID == other.ID || ctl.Address == other.Address {
				return fmt.Errorf("%w cluster %s: controllers %s and %s have one name or address", ErrInvalid, c.Name, other.ID, ctl.ID)
			}
		}
	}
	return nil
}

// checkAuthorizedKeys keeps each key one line of sshd's AuthorizedKeysFile. Whether sshd knows its type is sshd's to say.
func checkAuthorizedKeys(keys []string) error {
	if len(keys) > MaxAuthorizedKeys {
		return fmt.Errorf("%w authorized keys: %d, at most %d", ErrInvalid, len(keys), MaxAuthorizedKeys)
	}
	for _, k := range keys {
		if err := checkText("authorized key", k, 8192); err != nil {
			return err
		}
		if len(strings.Fields(k)) < 2 {
			return fmt.Errorf("%w authorized key %q: want a line like \"ssh-ed25519 AAAA… comment\"", ErrInvalid, k)
		}
	}
	return nil
}

// SwarmPort returns the port at which nodes speak BitTorrent: that of the first controller.
func (c Cluster) SwarmPort() uint16 {
	if len(c.Controllers) == 0 {
		return 0
	}
	return c.Controllers[0].Ports.Swarm
}

// Controller returns the controller with that id.
func (c Cluster) Controller(id string) (Controller, bool) {
	i := slices.IndexFunc(c.Controllers, func(ctl Controller) bool { return ctl.ID == id })
	if i < 0 {
		return Controller{}, false
	}
	return c.Controllers[i], true
}

// ClusterSettings are what people choose for the whole cluster.
type ClusterSettings struct {
	AuthorizedKeys []string `json:"authorized_keys,omitempty" field:"lines" doc:"SSH keys that may log in as root on every node"`
	Seeding        Seeding  `json:"seeding,omitzero"`

	ImageHash ImageHash `json:"image_hash,omitempty" since:"4" doc:"hash of images' pieces: sha256, or auto (default)"`

	Services
	Limits
}

// Settings returns what people chose for the whole cluster.
func (c Cluster) Settings() ClusterSettings {
	return ClusterSettings{AuthorizedKeys: c.AuthorizedKeys, Seeding: c.Seeding, ImageHash: c.ImageHash,
		Services: c.Services, Limits: c.Limits}
}

func (c ClusterSettings) same(other ClusterSettings) bool {
	return slices.Equal(c.AuthorizedKeys, other.AuthorizedKeys) && c.Seeding == other.Seeding &&
		c.ImageHash == other.ImageHash && c.Services.same(other.Services) && c.Limits == other.Limits
}

// editCluster returns s with c in the place of what was chosen.
func (s State) editCluster(c ClusterSettings, rev Revision) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	if err := checkAuthorizedKeys(c.AuthorizedKeys); err != nil {
		return s, inField("authorized_keys", err)
	}
	if err := c.Seeding.check(); err != nil {
		return s, inField("seeding", err)
	}
	if err := c.ImageHash.check(); err != nil {
		return s, inField("image_hash", err)
	}
	if err := cmp.Or(c.Services.check(), c.Limits.check()); err != nil {
		return s, err
	}
	c.Services = c.over(s.cluster.Services)
	if s.cluster.Settings().same(c) {
		return s, nil
	}
	cluster := *s.cluster
	cluster.AuthorizedKeys, cluster.Seeding, cluster.Revision = slices.Clone(c.AuthorizedKeys), c.Seeding, rev
	cluster.ImageHash, cluster.Services, cluster.Limits = c.ImageHash, c.Services, c.Limits
	s.cluster = &cluster
	return s, nil
}

// An ImageHash selects the hash with which nodes verify the pieces of an image.
type ImageHash string

// The image hashes.
const (
	HashAuto   ImageHash = ""       // SHA-256 or BLAKE3, whichever is faster on the node
	HashSHA256 ImageHash = "sha256" // SHA-256 on every node
)

// ParseImageHash parses "auto" or "sha256". The error wraps ErrInvalid.
func ParseImageHash(text string) (ImageHash, error) {
	if text == "auto" {
		return HashAuto, nil
	}
	h := ImageHash(text)
	return h, h.check()
}

func (h ImageHash) check() error {
	if h != HashAuto && h != HashSHA256 {
		return fmt.Errorf("%w image hash %.40q: want sha256, or the default, auto", ErrInvalid, string(h))
	}
	return nil
}

// A Seeding configures how nodes and controllers seed images. The zero value has no limits.
type Seeding struct {
	NodeUpload   Rate   `json:"node_upload,omitempty" doc:"upload limit of a booted node; default: none"`
	OriginUpload Rate   `json:"origin_upload,omitempty" doc:"upload limit of a controller to swarms; default: none"`
	PauseFile    string `json:"pause_file,omitempty" doc:"path on the node; while the file exists, the node does not seed"`
	PauseCommand string `json:"pause_command,omitempty" redact:"command" doc:"command for the node's /bin/sh; while it exits with 0, the node does not seed"` //nolint:lll // a tag cannot be folded
}

// Bounds of a Seeding.
const (
	MinUpload       = Rate(64 << 10) // less than one request in a second helps nobody
	MaxPauseFile    = 1024           // bytes
	MaxPauseCommand = 1024           // bytes
)

// check refuses what no node or controller could do.
func (s Seeding) check() error {
	for _, l := range [...]struct {
		what  string
		limit Rate
	}{{"node", s.NodeUpload}, {"origin", s.OriginUpload}} { // in one order: every replica gives the same reason
		if l.limit != 0 && l.limit < MinUpload {
			return fmt.Errorf("%w %s upload limit of %d bytes per second: want none, or at least %d", ErrInvalid, l.what, l.limit, MinUpload)
		}
	}
	if f := s.PauseFile; f != "" && (len(f) > MaxPauseFile || !path.IsAbs(f) || path.Clean(f) != f || hasControl(f)) {
		return fmt.Errorf("%w pause file %q: want an absolute path without control characters, at most %d bytes", ErrInvalid, f, MaxPauseFile)
	}
	if c := s.PauseCommand; len(c) > MaxPauseCommand || hasControl(c) {
		return fmt.Errorf("%w pause command: want one line, at most %d bytes", ErrInvalid, MaxPauseCommand)
	}
	return nil
}

// A Rate is in bytes per second. 0 is no limit.
type Rate int64

// rateUnits are the units of rates, in bytes.
var rateUnits = []struct {
	name  string
	bytes float64
}{{"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"Gbit", 1e9 / 8}, {"Mbit", 1e6 / 8}, {"kbit", 1e3 / 8}}

// maxRateWithUnit bounds the rates that have a unit, so that their conversion from a float is exact.
const maxRateWithUnit = 1e15

// ParseRate reads "100MB", "2.5 Gbit/s", "none", or a number of bytes.
func ParseRate(s string) (Rate, error) {
	if s == "none" {
		return 0, nil
	}
	if bytes, err := strconv.ParseInt(s, 10, 64); err == nil {
		return Rate(bytes), nil
	}
	text := strings.TrimSuffix(s, "/s")
	number := strings.TrimRight(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ ")
	unit := strings.TrimSpace(text[len(number):])
	v, err := strconv.ParseFloat(number, 64)
	if err != nil || v < 0 || strings.ContainsAny(number, "xXpP_eE+") {
		return 0, fmt.Errorf("%w rate %.40q: want a number and a unit, such as 100MB or 1Gbit, or none", ErrInvalid, s)
	}
	for _, u := range rateUnits {
		switch {
		case !strings.EqualFold(u.name, unit):
		case v*u.bytes > maxRateWithUnit:
			return 0, fmt.Errorf("%w rate %.40q: too large", ErrInvalid, s)
		default:
			return Rate(math.Round(v * u.bytes)), nil
		}
	}
	if len(unit) == 1 && strings.ContainsAny(unit, "kKmMgG") {
		return 0, fmt.Errorf("%w rate %.40q: bytes or bits? use %s%sB or %s%sbit", ErrInvalid, s, number, unit, number, unit)
	}
	return 0, fmt.Errorf("%w rate %.40q: want kB, MB, GB, kbit, Mbit or Gbit, all per second, or none", ErrInvalid, s)
}

// String returns a form that ParseRate reads, in the largest unit of bytes that needs no fraction.
func (r Rate) String() string {
	if r == 0 {
		return "none"
	}
	for _, u := range rateUnits[:3] {
		if r > 0 && r <= maxRateWithUnit && r%Rate(u.bytes) == 0 {
			return fmt.Sprintf("%d%s", r/Rate(u.bytes), u.name)
		}
	}
	return strconv.FormatInt(int64(r), 10)
}

func hasControl(s string) bool {
	return !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl)
}
