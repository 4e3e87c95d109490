package fleet

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"time"
)

// The routes for agents on a controller's control port: POST with JSON in both directions, over TLS. All but Enroll require the
// client certificate that Enroll returns. Renew accepts it also after it has expired.
const (
	AgentEnrollPath   = "/v1/agent/enroll"
	AgentReenrollPath = "/v1/agent/reenroll"
	AgentRenewPath    = "/v1/agent/renew"
	AgentReportPath   = "/v1/agent/report"
	AgentFilesPath    = "/v1/agent/files"
	AgentNextPath     = "/v1/agent/next"
)

// AgentBlobPath is the fallback for an agent whose swarm makes no progress: GET with the digest appended and a Range returns a
// part of its image. A controller at its limit responds with 503 and Retry-After.
const AgentBlobPath = "/v1/agent/blob/"

// AgentSumsPath returns the sums of the pieces of an image: GET with the digest appended. The query parameter "prefer"
// names the algorithm that is fastest on the node. Without the sums an agent verifies the image's SHA-256 as a whole.
const AgentSumsPath = "/v1/agent/sums/"

// AgentMapPath returns which bytes of an image are also in another one, and where: GET with the digest of the first
// appended, and that of the other in the query parameter "from". Without a map an agent downloads the whole image.
const AgentMapPath = "/v1/agent/map/"

// AgentProgramPath is where the first stage of a boot fetches the agent: GET over plain HTTP, with the agent's digest appended,
// from the boot port of a controller, or from the swarm port of a node, which answers only ports below FirstUserPort.
// A controller compresses it for a request that accepts gzip, and may answer such a request with the status 503,
// Retry-After and QueuePlaceHeader.
const AgentProgramPath = "/agent/"

// QueuePlaceHeader is the HTTP header field with the place of a machine in a controller's boot queue, from 1.
const QueuePlaceHeader = "Samara-Queue-Place"

// MaxAgentRequest bounds the body of an agent's request, and MaxAgentResponse that of the response, in bytes.
const (
	MaxAgentRequest  = 64 << 10
	MaxAgentResponse = 4 << 20
)

// MaxNodeFiles bounds the contents of all files in NodeFiles, and MaxFilesResponse its encoded form, in bytes.
const (
	MaxNodeFiles     = 32 << 20
	MaxFilesResponse = MaxNodeFiles/3*4 + 8<<20
)

// An EnrollRequest asks for a node's certificate and manifest. It must come from the address that a DHCP server gave the machine,
// from a port below 1024, soon after that DHCP exchange (ErrNoLease). So it takes root on that machine, or control of its network.
type EnrollRequest struct {
	MAC    MAC      `json:"mac"`             // of the boot interface
	BootID string   `json:"boot_id"`         // that the agent made: 16 hexadecimal digits
	Image  ImageRef `json:"image"`           // with a version, from samara.image: the root must fit the kernel that runs
	Asset  string   `json:"asset,omitempty"` // asset tag of the chassis, if it has one
	CSR    []byte   `json:"csr"`             // DER PKCS #10, of which only the public key is used

	// Attests means that the agent understands EnrollResponse.Attest.
	Attests bool `json:"attests,omitempty"`

	// Encrypts means that the agent understands DiskLayout.Encrypt.
	Encrypts bool `json:"encrypts,omitempty"`

	// Releases means that the agent understands Manifest.Released.
	Releases bool `json:"releases,omitempty"`

	// Kernel is the one that runs, whose settings may have changed since it was loaded. Older agents leave it out.
	Kernel *RunningKernel `json:"kernel,omitempty"`
}

// A RunningKernel is the kernel of a machine, as that kernel describes itself.
type RunningKernel struct {
	Release string   `json:"release"`        // as uname -r prints it
	Args    []string `json:"args,omitempty"` // those after BOOTIF, without double quotes
}

// A SettingsDigest identifies the settings that a node has booted with, each on its own, so that controllers can name
// those that have changed since. Only controllers read it. It is "" if an earlier release has enrolled the boot.
type SettingsDigest string

// An EnrollResponse has the node's certificate and manifest.
type EnrollResponse struct {
	Certificate []byte   `json:"certificate"` // PEM: the node's certificate
	Manifest    Manifest `json:"manifest"`

	// Attest means that the response has neither: the agent must ask again, with evidence from its TPM.
	Attest bool `json:"attest,omitempty"`
}

// A RenewRequest requests a new certificate for the same key, before or after the present one expires.
type RenewRequest struct {
	CSR []byte `json:"csr"`
}

// A RenewResponse has the new certificate, and the controllers to use from now on.
type RenewResponse struct {
	Certificate []byte       `json:"certificate"`
	Controllers []Controller `json:"controllers,omitempty"` // none: unchanged
}

// A Manifest is what an agent needs to boot its node.
type Manifest struct {
	Revision       Revision      `json:"revision"`
	Cluster        string        `json:"cluster"`
	ClusterID      string        `json:"cluster_id"`
	Node           string        `json:"node"`
	BootID         string        `json:"boot_id"`
	MAC            MAC           `json:"mac"` // of the interface that booted
	Rack           string        `json:"rack,omitempty"`
	Address        netip.Prefix  `json:"address"` // the node's address with the length of its network's prefix
	Gateway        netip.Addr    `json:"gateway,omitzero"`
	DNS            []netip.Addr  `json:"dns,omitempty"`
	Domain         string        `json:"domain,omitempty"`
	MachineID      string        `json:"machine_id"`
	AuthorizedKeys []string      `json:"authorized_keys,omitempty"`
	Image          string        `json:"image"`
	Version        int           `json:"version"`
	Root           Blob          `json:"root"`
	Init           string        `json:"init,omitempty"` // first program in the root filesystem; "": /sbin/init
	Torrent        []byte        `json:"torrent"`        // the bencoded info dictionary, whose only file is Root
	Controllers    []Controller  `json:"controllers"`
	SwarmPort      uint16        `json:"swarm_port"`            // the BitTorrent port of nodes
	MaxRequest     int64         `json:"max_request,omitempty"` // bytes that every peer serves at once; 0: 128 KiB
	Allowlist      Allowlist     `json:"allowlist,omitzero"`
	Seeding        Seeding       `json:"seeding,omitzero"`
	SeedAfterBoot  SeedAfterBoot `json:"seed_after_boot,omitempty"`
	Checks         HealthChecks  `json:"checks,omitzero"`
	Health         HealthPolicy  `json:"health,omitzero"`
	Undrain        string        `json:"undrain,omitempty"` // see Settings
	Time           time.Time     `json:"time"`              // the controller's clock when it answered
	WakeKey        []byte        `json:"wake_key"`          // of this boot, for NewWakeUp

	Disks DiskLayout `json:"disks,omitzero"`
	Wipe  *WipeOrder `json:"wipe,omitempty"` // whether or not Disks asks for anything

	// Released has the ids of the data that the wipe settings of Disks may erase, as in DiskRelease. It is nil only
	// from a controller of 0.4.0 or earlier.
	Released []string `json:"released,omitzero"`

	BMC *BMCOrder `json:"bmc,omitempty"` // nil if the node leaves its BMC as it is

	ContainerStorage ContainerStorage `json:"container_storage,omitempty"`

	Withdrawal *Withdrawal  `json:"withdrawal,omitempty"` // nil if the node may take jobs
	BurnIn     *BurnInOrder `json:"burn_in,omitempty"`    // nil if none is due

	Faults FaultOrder `json:"faults,omitzero"`

	// Kubernetes means that the node is a worker of Kubernetes, and Kubelet that its agent is to get KubeletCredentials.
	Kubernetes bool `json:"kubernetes,omitempty"`
	Kubelet    bool `json:"kubelet,omitempty"`
}

// A Report is the state of a boot. Each report is complete, so that a controller that restarted needs no earlier ones.
type Report struct {
	BootID  string        `json:"boot_id"`
	Phases  []PhaseReport `json:"phases"`
	Image   ImageRef      `json:"image,omitzero"`    // the version that the node runs or boots
	Config  Revision      `json:"config,omitempty"`  // at which the node was held when it got its kernel arguments
	Failure string        `json:"failure,omitempty"` // why the present step fails and is retried; "" if it does not fail
	Swarm   SwarmReport   `json:"swarm"`

	// Uptime is that of the node's kernel. It orders the reports of a boot, also if they reach different controllers.
	Uptime time.Duration `json:"uptime_ns,omitempty"`
	// AnswersProbes means that the agent listens for NewProbe, and reports at least every MaxReportGap.
	AnswersProbes bool `json:"answers_probes,omitempty"`
	// RebootsItself means that the node's init is shutting it down for a reboot, with or without an order.
	RebootsItself bool `json:"reboots_itself,omitempty"`

	Files     OverlayStatus `json:"files,omitzero"`
	Health    HealthReport  `json:"health,omitzero"`
	Draining  bool          `json:"draining,omitempty"`  // the node waits until it has no jobs, to reboot
	Rebooting bool          `json:"rebooting,omitempty"` // the node reboots, as a controller has asked
	Crash     string        `json:"crash,omitempty"`     // the last lines of the kernel before this one, if it crashed

	// UserProcesses is whether ordinary users have processes on the node, or had some a moment ago. It is at most twice
	// UserScanInterval old. It is nil if the agent does not know, which is no evidence that there are none.
	UserProcesses *bool `json:"user_processes,omitempty"`

	BootMode BootMode `json:"boot_mode,omitempty"` // as the node's kernel shows it

	Faults []Fault `json:"faults,omitempty"` // at most MaxFaults; see HealthReport.Compared

	// Notices are the errors of hardware that are only reported, at most MaxFaults. They are no faults, or
	// FaultOrder.Enforced is off, or they are faults of links that the leader has not stored.
	Notices []Fault `json:"notices,omitempty"`
	// EndedFaults are the IDs of the faults in FaultOrder.Open that the machine no longer has.
	EndedFaults []string `json:"ended_faults,omitempty"`

	Prefetch PrefetchReport `json:"prefetch,omitzero"`

	Disks DiskStatus `json:"disks,omitzero"`
	// Inventory is the one that Disks identifies. It is sent when it has changed, and after ReportResponse.WantInventory.
	Inventory *DiskInventory `json:"inventory,omitempty"`

	Wipe *WipeReport `json:"wipe,omitempty"` // if the manifest had an order

	BMC BMCReport `json:"bmc,omitzero"`

	// UserPorts is the first port that processes without privileges may use, if it is below FirstUserPort.
	UserPorts int `json:"user_ports,omitempty"`

	CA string `json:"ca,omitempty"` // that issued the node's certificate; the controller sets it

	// EnrolledAs is the name in the node's certificate, which a rename does not change. The controller sets it.
	EnrolledAs string `json:"enrolled_as,omitempty"`

	SecureBoot  SecureBootState `json:"secure_boot,omitempty"` // as the node's kernel shows it
	Attestation Attestation     `json:"attestation,omitzero"`  // from the node's certificate; the controller sets it

	Settings SettingsDigest `json:"settings,omitempty"` // from the node's certificate; the controller sets it
}

// UserScanInterval is how often an agent looks for processes of users.
const UserScanInterval = 5 * time.Second

// An OverlayStatus identifies the overlay files of a node.
type OverlayStatus struct {
	System  FilesVersion `json:"system,omitzero"`   // since it booted
	Runtime FilesVersion `json:"runtime,omitzero"`  // since the last refresh
	Failure string       `json:"failure,omitempty"` // why it does not have newer ones; "" if there are none
	Needs   Needs        `json:"needs,omitzero"`    // what gives it the newest ones; the controller sets it
	Held    Revision     `json:"held,omitempty"`    // at which the node is held, once it has the runtime files of that; the controller sets it

	// Compared means that the agent compares the disk with the files. Without it, nothing is known about drift.
	Compared    bool   `json:"compared,omitempty"`
	Drift       string `json:"drift,omitempty"`       // the first paths of the files that differ; "" if none does
	Inspections int    `json:"inspections,omitempty"` // that the agent has carried out in this boot
}

// A FilesVersion identifies the files of the system or runtime overlays of a node.
type FilesVersion struct {
	ID       string   `json:"id"`       // a hash of the files; "" if it is not known
	Revision Revision `json:"revision"` // from which they were rendered
}

// FirstUserPort is the first port that processes without privileges may use by default (ip(7), ip_unprivileged_port_start).
// Agents connect to controllers from a port below it.
const FirstUserPort = 1024

// A PhaseReport is how long ago a phase was reached. It has no time, since a node's clock may be wrong until it reaches a
// controller.
type PhaseReport struct {
	Phase  Phase         `json:"phase"`
	Age    time.Duration `json:"age_ns"`
	Detail string        `json:"detail,omitempty"`
}

// A SwarmReport is the progress of a node's download and its uploads, in bytes of payload.
type SwarmReport struct {
	Blob        Digest       `json:"blob,omitzero"`
	Have        int64        `json:"have"` // verified
	Complete    bool         `json:"complete"`
	FromOrigin  int64        `json:"from_origin"`          // received from controllers as peers
	FromPeers   int64        `json:"from_peers"`           // received from other nodes
	FromHTTPS   int64        `json:"from_https,omitempty"` // received from controllers by AgentBlobPath
	Uploaded    int64        `json:"uploaded"`
	Peers       int          `json:"peers,omitempty"`        // connected now
	Paused      string       `json:"paused,omitempty"`       // why the node does not upload now; "" if it does
	Ended       bool         `json:"ended,omitempty"`        // it stopped seeding: seed_after_boot, or root mode tmpfs
	Agent       Digest       `json:"agent,omitzero"`         // that it sends to machines that boot; zero if it cannot now
	Allowlist   string       `json:"allowlist,omitempty"`    // the ID of the present one
	BannedPeers []netip.Addr `json:"banned_peers,omitempty"` // that sent corrupt data within the last hour; at most MaxBannedPeers

	// Processed is the bytes that it has read from its cache, or unpacked. The boot makes progress while that grows.
	Processed int64 `json:"processed,omitempty"`
	// MaxRequest is the bytes that its agent serves at once; 0 means 256 KiB.
	MaxRequest int64 `json:"max_request,omitempty"`

	// Kernel and Initramfs are those that it sends to nodes that kexec; zero if it cannot now.
	Kernel    Digest `json:"kernel,omitzero"`
	Initramfs Digest `json:"initramfs,omitzero"`
}

// MaxBannedPeers bounds SwarmReport.BannedPeers.
const MaxBannedPeers = 16

// MaxReportText bounds a detail or failure in a report, in bytes.
const MaxReportText = 1024

// MaxCrashText bounds Report.Crash, in bytes.
const MaxCrashText = 4096

// A ReportResponse has the peers and settings of a node.
type ReportResponse struct {
	Peers         []netip.AddrPort `json:"peers,omitempty"`     // nodes to download from; none if the node is complete
	Origin        []netip.AddrPort `json:"origin,omitempty"`    // controllers to download from; none if peers suffice
	Interval      time.Duration    `json:"interval_ns"`         // until the next report
	Allowlist     *Allowlist       `json:"allowlist,omitempty"` // nil: the reported one is current
	Seeding       Seeding          `json:"seeding,omitzero"`
	SeedAfterBoot SeedAfterBoot    `json:"seed_after_boot,omitempty"`
	Renew         bool             `json:"renew,omitempty"` // the node must renew its certificate now: the CA has changed
	Files         string           `json:"files,omitempty"` // NodeFiles.RuntimeID of the files that the node is to have; "" if unknown

	// Stale means that the controller lacks changes which another one has.
	Stale bool `json:"stale,omitempty"`
	// CutOff means that the controller sees no majority. The next report is to go to another one, since a majority that
	// goes on without this controller would take the node for stuck or dead.
	CutOff bool `json:"cut_off,omitempty"`

	// Drain is a command after which the node is to reboot; "" if it is not to.
	Drain string `json:"drain,omitempty"`

	// Withdrawal is as in Manifest.
	Withdrawal *Withdrawal `json:"withdrawal,omitempty"`

	// Prefetch is the image that the node is to hold beside its own; nil if there is none.
	Prefetch *PrefetchOrder `json:"prefetch,omitempty"`

	// Method is how a node that has reported Rebooting does so.
	Method Method `json:"method,omitempty"`

	// Checks are new health checks for a node that fails the former ones; nil if there are none.
	Checks *HealthChecks `json:"checks,omitempty"`

	// Undrain is the present command for a node that is up and fails a step, or has run its drain command; else nil.
	Undrain *string `json:"undrain,omitempty"`

	Health HealthPolicy `json:"health,omitzero"`
	Faults FaultOrder   `json:"faults,omitzero"`

	// WantInventory means that the controller lacks the DiskInventory that the report identifies.
	WantInventory bool `json:"want_inventory,omitempty"`

	// WantParts means that the controller lacks the Parts that the report identifies.
	WantParts bool            `json:"want_parts,omitempty"`
	Baseline  BaselineVerdict `json:"baseline,omitzero"`
	Flash     *FlashOrder     `json:"flash,omitempty"`

	// Undeclared are the interfaces among the reported faults that the node's settings have dropped since it booted.
	Undeclared []string `json:"undeclared,omitempty"`

	Drift       DriftMode    `json:"drift,omitempty"`
	Inspections []Inspection `json:"inspections,omitempty"` // that somebody waits for
}

// An Inspection asks an agent to compare the disk with the files of its overlays now, and to send what it finds.
type Inspection struct {
	ID     string `json:"id"`               // an agent carries out each one once
	Repair bool   `json:"repair,omitempty"` // write the files again that differ
	All    bool   `json:"all,omitempty"`    // also list everything else that was written over the image
}

// A NextBootRequest asks what a node boots next.
type NextBootRequest struct {
	Image  ImageRef `json:"image"`            // the version that it runs
	Method Method   `json:"method,omitempty"` // from the response to its last report

	LegacySystemd bool `json:"legacy_systemd,omitempty"` // as in its HealthReport

	// WantPeers asks for NextBoot.Peers. Shares offers the next kernel and initramfs to the nodes that ask next.
	WantPeers bool `json:"want_peers,omitempty"`
	Shares    bool `json:"shares,omitempty"`
}

// A NextBoot is what a node boots next.
type NextBoot struct {
	Kexec bool `json:"kexec,omitempty"` // the running kernel is to start the next one, without the firmware
	// SameKernel is the release of the next kernel if the image version that the node runs has the same kernel, byte for byte.
	SameKernel string `json:"same_kernel,omitempty"`

	Kernel      Blob     `json:"kernel,omitzero"`
	Initramfs   Blob     `json:"initramfs,omitzero"`
	CommandLine string   `json:"command_line,omitempty"`
	Servers     []string `json:"servers,omitempty"` // URLs of controllers: a blob is at /blob/DIGEST

	// Peers are the swarm ports of nodes that send the kernel and the initramfs as Servers do, the best one first.
	Peers []netip.AddrPort `json:"peers,omitempty"`
	// ShareFor is how long other nodes may still come for these files, so that the kexec has to wait.
	ShareFor time.Duration `json:"share_for_ns,omitempty"`

	// NeedsFirmware is why neither kexec nor a soft reboot may start it, or "".
	NeedsFirmware string `json:"needs_firmware,omitempty"`
	// NoSoftReboot is why a soft reboot cannot start its image. It is "" if it can, or if the controller does not know.
	NoSoftReboot string `json:"no_soft_reboot,omitempty"`
	// LegacySoftReboot allows a soft reboot although the node's systemd is older than 254.
	LegacySoftReboot bool `json:"legacy_soft_reboot,omitempty"`
}

// A FilesRequest asks for the files that overlays put into a node's root.
type FilesRequest struct {
	Image ImageRef `json:"image"` // the version that the node runs: templates may read its files

	// Restores means that the agent restores what lay below a file when that leaves. Other agents delete it.
	Restores bool `json:"restores,omitempty"`
	// Gzip means that the agent accepts compressed contents; see NodeFile.Gzip.
	Gzip bool `json:"gzip,omitempty"`
}

// NodeFiles are what the overlays of one node put into its root, all from one revision.
type NodeFiles struct {
	SystemID  string            `json:"system_id"`  // a hash of the files of system overlays
	RuntimeID string            `json:"runtime_id"` // a hash of the files of runtime overlays, and of OnChange
	Revision  Revision          `json:"revision"`
	Files     []NodeFile        `json:"files,omitempty"`     // by path, so that a directory precedes its files
	OnChange  map[string]string `json:"on_change,omitempty"` // commands to run after files of an overlay have changed, by overlay

	// These are for agents that restore and repair files. They do not count for the ids.
	Shadowed       []NodeFile        `json:"shadowed,omitempty"`         // files of system overlays below runtime ones
	SystemOnChange map[string]string `json:"system_on_change,omitempty"` // OnChange of system overlays

	// Interfaces are those that a node must have if it boots with these files. They do not count for the ids.
	Interfaces []DeclaredInterface `json:"interfaces,omitempty"`
}

// A NodeFile is one file, directory or link of a node.
type NodeFile struct {
	Path    string      `json:"path"` // absolute and clean
	Type    FileType    `json:"type,omitempty"`
	Mode    Permissions `json:"mode,omitempty"`
	Owner   string      `json:"owner,omitempty"` // name or number, as the node knows it; "" is root
	Group   string      `json:"group,omitempty"`
	Target  string      `json:"target,omitempty"` // of a link
	Xattrs  string      `json:"xattrs,omitempty"` // see OverlayFile
	Digest  Digest      `json:"digest,omitzero"`  // SHA-256 of the content; zero if that is empty
	Content []byte      `json:"content,omitempty"`
	Overlay string      `json:"overlay"`
	Runtime bool        `json:"runtime,omitempty"` // whether it is replaced while the node runs, not only at boot

	// Implicit marks a directory whose attributes count only if the image lacks it.
	Implicit bool `json:"implicit,omitempty"`
	// Secret marks a file whose template has read a secret. It does not count for the ids of NodeFiles.
	Secret bool `json:"secret,omitempty"`
	// Gzip marks a Content that is compressed. Only an agent that has asked for that gets one. Digest is that of the
	// uncompressed content.
	Gzip bool `json:"gzip,omitempty"`
}

// A controller asks an agent for a report at once, or for a reboot, by a datagram to the node's swarm port: a time of 8 bytes, big-endian,
// a WakeUp, and the HMAC-SHA-256 of both with the key of the boot. Each one is accepted once.
const wakeUpSize = 9 + sha256.Size

// A WakeUp is what a controller wants from an agent.
type WakeUp byte

// What it may want.
const (
	WakeUpReport WakeUp = iota + 1
	WakeUpReboot
	WakeUpPowerOff // agents before format 18 ignore it
)

// WakeKey returns the key of a boot for NewWakeUp.
func (c Cluster) WakeKey(node, boot string) []byte {
	mac := hmac.New(sha256.New, c.IDKey)
	mac.Write([]byte("wake-up\x00" + node + "\x00" + boot))
	return mac.Sum(nil)
}

// NewWakeUp returns the datagram.
func NewWakeUp(key []byte, w WakeUp, now time.Time) []byte {
	mac := hmac.New(sha256.New, key)
	b := append(binary.BigEndian.AppendUint64(nil, uint64(now.UnixNano())), byte(w))
	mac.Write(b)
	return mac.Sum(b)
}

// ReadWakeUp returns what a datagram of NewWakeUp wants, or 0 if it is not valid, or not newer than the last one, which it replaces.
func ReadWakeUp(key, b []byte, last *uint64) WakeUp {
	if len(b) != wakeUpSize {
		return 0
	}
	at, w := binary.BigEndian.Uint64(b), WakeUp(b[8])
	if at <= *last || !hmac.Equal(b, NewWakeUp(key, w, time.Unix(0, int64(at)))) {
		return 0
	}
	*last = at
	return w
}
