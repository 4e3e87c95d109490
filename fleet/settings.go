package fleet

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"time"
)

// Settings are the fields that a node and a profile share. A field that is not set is left to profiles, or to a default:
// see State.Resolve. The tags of the struct describe its fields: see Field.
//
//nolint:lll // a tag cannot be folded
type Settings struct {
	Cluster         string              `json:"cluster,omitempty" warewulf:"cluster name" needs:"refresh" check:"label" heading:"labels" redact:"none" applied:"nodeHasItsSettings" doc:"label for templates; not the name of the Samara cluster"`
	Interfaces      []Interface         `json:"interfaces,omitempty" warewulf:"network devices" max:"32" heading:"network"`
	PrimaryNetwork  string              `json:"primary_network,omitempty" warewulf:"primary network" needs:"reboot" check:"name" heading:"network" redact:"none" applied:"TestPrimaryNetworkGivesTheNameItsAddress" doc:"interface with the node's own address; default: the one that it boots from"`
	Netboot         *bool               `json:"netboot,omitempty" needs:"reboot" heading:"image" applied:"TestRackMovesFromAnotherServerAndBack" doc:"whether controllers boot the node; default: true, but false on a network with migrate_from"`
	Image           ImageRef            `json:"image,omitzero" warewulf:"image name" needs:"reboot" heading:"image" applied:"nodeHasItsSettings" doc:"image to boot"`
	KernelVersion   string              `json:"kernel_version,omitempty" warewulf:"kernel.version" needs:"reboot" check:"word" heading:"image" redact:"none" applied:"TestNodesAreSentTheKernelThatTheyAskFor" doc:"kernel release, one of those in the image (samara image show); default: the newest"`
	KernelArgs      []string            `json:"kernel_args,omitempty" warewulf:"kernel.args" needs:"reboot" field:"negatable" heading:"image" applied:"nodeHasItsSettings" doc:"words to append to the kernel command line"`
	Init            string              `json:"init,omitempty" warewulf:"init" needs:"reboot" check:"path" default:"/sbin/init" heading:"image" redact:"none" applied:"nodeHasItsSettings" doc:"first program to run in the root filesystem; default: /sbin/init"`
	Root            RootMode            `json:"root,omitempty" warewulf:"root" since:"disk=6" needs:"reboot" values:"overlay,tmpfs,disk" default:"overlay" heading:"image" applied:"rootModesWork" doc:"root filesystem: overlay, tmpfs to unpack the image into RAM, or disk to keep it in a local cache"`
	SystemOverlays  []string            `json:"system_overlays,omitempty" warewulf:"system overlay" since:"samara.kdump=10,samara.syslog=10,samara.kubernetes=17,samara.known_hosts=18" needs:"reboot" field:"negatable" check:"label" max:"64" heading:"overlays" redact:"none" applied:"nodeHasItsSettings" doc:"overlays to apply at boot"`
	RuntimeOverlays []string            `json:"runtime_overlays,omitempty" warewulf:"runtime overlay" since:"samara.kdump=10,samara.syslog=10,samara.kubernetes=17,samara.known_hosts=18" needs:"refresh" field:"negatable" check:"label" max:"64" heading:"overlays" redact:"none" applied:"nodeHasItsSettings" doc:"overlays to apply at boot and to refresh while the node runs"`
	BMC             BMC                 `json:"bmc,omitzero" warewulf:"ipmi" heading:"bmc"`
	Tags            map[string]string   `json:"tags,omitempty" warewulf:"tags" needs:"refresh" max:"128" heading:"overlays" applied:"nodeHasItsSettings" doc:"text for templates"`
	Resources       map[string]Resource `json:"resources,omitempty" warewulf:"resources" needs:"refresh" max:"256" heading:"overlays" applied:"nodeHasItsSettings" doc:"any value, for templates"`
	Disks           []Disk              `json:"disks,omitempty" warewulf:"disks" max:"64" heading:"disks"`
	Filesystems     []Filesystem        `json:"filesystems,omitempty" warewulf:"filesystems" max:"64" heading:"filesystems"`
	Rack            string              `json:"rack,omitempty" check:"name" heading:"labels" redact:"none" applied:"TestAgentsAreToldWhatProfilesSay" doc:"location; peers in the same rack exchange pieces first"`
	SwitchPort      string              `json:"switch_port,omitempty" check:"text" heading:"network" redact:"none" applied:"TestPortsIdentifyMachines" doc:"SWITCH:PORT as a DHCP relay agent names it, by which a new machine is found; samara node unknown shows it"`
	SeedAfterBoot   SeedAfterBoot       `json:"seed_after_boot,omitempty" needs:"refresh" suggest:"always,never,until-rollout-done" heading:"distribution" redact:"none" applied:"TestWarmImageNeedsNoOrigin" doc:"how long to seed the image after boot: always, never, until-rollout-done or a duration"`
	UploadLimit     Rate                `json:"upload_limit,omitempty" needs:"refresh" heading:"distribution" applied:"TestAgentsAreToldWhatProfilesSay" doc:"upload limit after boot, such as 100MB or 1Gbit per second"`
	Group           string              `json:"group,omitempty" check:"name" heading:"labels" redact:"none" applied:"TestLabelsSelectNodes" doc:"group of nodes, which @GROUP selects"`
	Kexec           *bool               `json:"kexec,omitempty" heading:"image" applied:"rolloutOutlivesTheLeader" doc:"whether samara reboot and rollouts start the next kernel without the firmware; default: false"`
	Drain           string              `json:"drain,omitempty" redact:"command" check:"command" heading:"health" applied:"TestANodeRebootsOnceItsJobsHaveEnded" doc:"command that keeps jobs away before a rollout reboots the node, or in a quarantine, and ends when no job runs there; default: that of the overlay slurm"`
	Undrain         string              `json:"undrain,omitempty" redact:"command" check:"command" heading:"health" applied:"TestRolloutAroundSlurmJobs" doc:"command that returns the node to the scheduler at each boot and after a quarantine, once it has passed its health checks; default: that of the overlay slurm"`
	Hardware        Hardware            `json:"hardware,omitzero" heading:"hardware"`
	Checks          map[string]string   `json:"checks,omitempty" redact:"command" needs:"reboot" max:"32" heading:"health" applied:"nodeHasItsSettings" doc:"commands that must succeed in the image before the node is ready"`
	CheckTimeout    string              `json:"check_timeout,omitempty" needs:"reboot" check:"duration=1h" default:"5m" heading:"health" redact:"none" applied:"TestAFailedCheckQuarantinesTheNode" doc:"time that each of these commands has; default: 5m"`

	Drift DriftMode `json:"drift,omitempty" since:"2" needs:"refresh" values:"report,repair" heading:"overlays" applied:"driftIsRepairedBySetting" doc:"report or repair changed overlay files"`

	Arch string `json:"arch,omitempty" since:"3" suggest:"amd64,arm64" heading:"image" redact:"none" applied:"TestNodesGetTheVersionOfTheirArchitecture" doc:"amd64 or arm64: what the machine is taken for until it has booted; default: that of the image"`

	OnFault       FaultMode `json:"on_fault,omitempty" since:"5" needs:"refresh" values:"report,quarantine" heading:"health" applied:"TestFaultsQuarantineBySetting" doc:"report every fault, or quarantine the node for every fault; default: quarantine for failing hardware or a missing mount, up to a tenth of a profile"`
	CheckInterval string    `json:"check_interval,omitempty" since:"5" needs:"refresh" heading:"health" redact:"none" applied:"TestChecksAreRepeatedBySetting" doc:"time between health checks while the node runs, such as 10m; default: never"`

	Scratch     string `json:"scratch,omitempty" since:"6" needs:"reboot" suggest:"all,hdd,nvme,ssd,none" default:"none" heading:"scratch" redact:"none" applied:"disksAreSetUp" doc:"disk selector, such as nvme: these disks become one RAID 0 with xfs at /scratch; or none"`
	ScratchWipe *bool  `json:"scratch_wipe,omitempty" since:"6" needs:"reboot" default:"false" heading:"scratch" applied:"disksAreSetUp" doc:"whether to empty /scratch at each boot, and to erase whatever else its disks hold; default: false"`
	Swap        string `json:"swap,omitempty" since:"6" needs:"reboot" default:"none" heading:"scratch" redact:"none" applied:"disksAreSetUp" doc:"size of a swap partition on a disk of scratch, or else of cache, such as 16GiB; or none"`
	Cache       string `json:"cache,omitempty" since:"6" needs:"reboot" suggest:"all,hdd,nvme,ssd,none" default:"none" heading:"scratch" redact:"none" applied:"rootModesWork" doc:"disk selector: one of these disks has the image cache of the root mode disk; default: that of scratch"`
	CacheSize   string `json:"cache_size,omitempty" since:"6" needs:"reboot" heading:"scratch" redact:"none" applied:"rootModesWork" doc:"size of the image cache, and of the writable layer beside it; default: a quarter of the disk, at most 100GiB"`
	RAID        []RAID `json:"raid,omitempty" since:"6" max:"16" heading:"raid"`

	PrefetchRAM *bool `json:"prefetch_ram,omitempty" since:"6" needs:"refresh" heading:"distribution" applied:"imageIsPrefetched" doc:"whether a node without a cache may hold the next image in RAM while jobs run; default: false"`

	HostsFile HostsFile `json:"hosts_file,omitempty" since:"8" needs:"refresh" values:"all,own" heading:"overlays" applied:"TestHostsFileFollowsItsSettings" doc:"nodes in /etc/hosts: all, or own, which leaves the others to DNS; default: all"`

	SecureBoot  *bool           `json:"secure_boot,omitempty" since:"9" needs:"reboot" default:"false" heading:"trust" applied:"TestTrustedBoot" doc:"whether to boot by the image's signed shim and GRUB, as Secure Boot needs; default: false"`
	Attestation AttestationMode `json:"attestation,omitempty" since:"9" needs:"reboot" values:"off,log,require" default:"off" heading:"trust" applied:"TestTrustedBoot" doc:"whether the node's TPM must vouch for each boot: off, log or require; default: off"`

	Groups []string `json:"groups,omitempty" since:"10" field:"negatable" check:"name" max:"64" heading:"labels" redact:"none" applied:"TestLabelsSelectNodes" doc:"further groups, beside that of the setting group; ~NAME leaves one that a profile joins"`

	ContainerStorage ContainerStorage `json:"container_storage,omitempty" since:"11" needs:"reboot" values:"auto,scratch,none" default:"auto" heading:"scratch" applied:"TestContainerEngines" doc:"where container engines keep their layers: auto (RAM, or the disk of the root mode disk), scratch, or none to mount nothing; default: auto"`

	FullHostname *bool `json:"full_hostname,omitempty" since:"11" needs:"reboot" default:"false" heading:"overlays" applied:"TestHostNameHasItsDomainBySetting" doc:"whether the host name has a domain: that of an alias such as n1.example.org, or of the node's network; default: false"`

	LegacySoftReboot *bool `json:"legacy_soft_reboot,omitempty" since:"12" heading:"image" applied:"TestLegacySoftReboot" doc:"whether rollouts may use a soft reboot although the node's systemd is older than 254; default: false"`

	Scheduler Scheduler `json:"scheduler,omitempty" since:"13,kubernetes=17" values:"slurm,kubernetes,none" heading:"health" applied:"TestMaintenanceWaitsForJobs" doc:"slurm or kubernetes, if controllers are to drain the node there and return it; default: kubernetes with the overlay samara.kubernetes"`

	After []string `json:"after,omitempty" since:"13" field:"negatable" heading:"operations" redact:"none" applied:"TestClusterStopsAndStartsInOrder" doc:"profiles whose nodes must be ready before an operation starts the node, and that stop after it"`

	MaxDown string `json:"max_down,omitempty" since:"13" heading:"operations" redact:"none" applied:"TestOperationsShareABudget" doc:"of a profile only: how many of its nodes operations may leave down at once, such as 1 or 10%; default: all"`

	RackMaxStarting int `json:"rack_max_starting,omitempty" since:"13" check:"count" heading:"operations" applied:"TestClusterStopsAndStartsInOrder" doc:"machines of the node's rack that operations start at a time; the lowest value in a rack applies; default: all"`

	Repair *bool `json:"repair,omitempty" since:"13" heading:"operations" applied:"TestDeadNodeIsRepaired" doc:"whether controllers restart the node when it is dead, stuck or quarantined; default: false"`

	BurnIn map[string]string `json:"burn_in,omitempty" redact:"command" since:"13" heading:"operations" applied:"TestBurnInPrecedesJobs" doc:"long checks that a new, replaced or repaired machine must pass before it takes jobs"`

	BurnInTimeout string `json:"burn_in_timeout,omitempty" since:"13" check:"duration=168h" heading:"operations" redact:"none" applied:"TestBurnInPrecedesJobs" doc:"time that each of these checks has; default: 24h"`

	Firmware map[string]string `json:"firmware,omitempty" since:"15" heading:"firmware" applied:"TestBaselineIsChecked" doc:"firmware versions that the machine must have, by name: bios, bmc, microcode or the model of a part"`

	BIOS map[string]string `json:"bios,omitempty" since:"15" heading:"firmware" applied:"TestBaselineIsChecked" doc:"BIOS settings that the machine must have, by their names in Redfish; only a rollout writes them"`

	OnMismatch FaultMode `json:"on_mismatch,omitempty" since:"15" values:"report,quarantine" heading:"firmware" applied:"TestBaselineIsChecked" doc:"report a machine that differs from the settings firmware and bios, or quarantine it; default: report"`

	LocalBoot *bool `json:"local_boot,omitempty" since:"18" needs:"reboot" default:"false" heading:"image" applied:"TestMachinesBootTheirOwnDisks" doc:"whether the machine boots the system on its own disk, without an image or an agent; default: false"`

	ReadyPort int `json:"ready_port,omitempty" since:"18" check:"port" heading:"operations" applied:"TestClusterWaitsForServersWithTheirOwnDisks" doc:"with local_boot: the TCP port that answers when the machine is ready, such as 2049 for NFS"`

	FaultClass map[string]string `json:"fault_class,omitempty" since:"18" needs:"refresh" suggest:"application,record,reboot,person" heading:"health" redact:"none" applied:"TestASiteChangesTheClassOfACode" doc:"classes of hardware errors by their codes, such as xid-63=person: application, record, reboot or person"`

	EncryptDisks *bool `json:"encrypt_disks,omitempty" since:"18" needs:"reboot" default:"false" heading:"scratch" applied:"TestEncryptedDisks" doc:"whether to encrypt scratch, swap and the writable layer with a key for one boot, which empties /scratch at each boot; default: false"`

	// Zeros are the sorted paths of the numbers that are set to 0, and so override the values of profiles. Any other
	// number that is 0 is not set. Node.Set keeps the list up to date.
	Zeros []string `json:"zeros,omitempty" since:"10"`
}

// AllGroups returns the groups of a resolved node, each once: Group, and then Groups.
func (s Settings) AllGroups() []string {
	var all []string
	for _, group := range slices.Concat([]string{s.Group}, s.Groups) {
		if group != "" && !slices.Contains(all, group) {
			all = append(all, group)
		}
	}
	return all
}

// A DriftMode is what a running node does when a file of its overlays has changed on the node. "" is DriftReport.
type DriftMode string

// The modes.
const (
	DriftReport DriftMode = "report"
	DriftRepair DriftMode = "repair"
)

// An Interface is a network interface of a node. Any of them may be the one it boots from. Its name is "default" on a node
// with one interface.
//
//nolint:lll // a tag cannot be folded
type Interface struct {
	Name     string            `json:"name"`
	MAC      MAC               `json:"mac,omitzero" warewulf:"hwaddr" needs:"reboot" field:"node-only" applied:"nodeHasItsSettings" doc:"hardware address"`
	IP       netip.Addr        `json:"ip,omitzero" warewulf:"ipaddr" needs:"reboot" field:"node-only" applied:"nodeHasItsSettings" doc:"IPv4 address, in one of the cluster's networks"`
	Type     string            `json:"type,omitempty" warewulf:"type" needs:"reboot" suggest:"ethernet,infiniband,bond,bond-slave,vlan,bridge" applied:"nodeHasItsSettings" doc:"ethernet, infiniband, bond, bond-slave, vlan, bridge …"`
	Device   string            `json:"device,omitempty" warewulf:"device" needs:"reboot" applied:"nodeHasItsSettings" doc:"name of the kernel's network device"`
	Netmask  Netmask           `json:"netmask,omitempty" warewulf:"netmask" needs:"reboot" applied:"nodeHasItsSettings" doc:"IPv4 netmask; default: that of the network"`
	Gateway  netip.Addr        `json:"gateway,omitzero" warewulf:"gateway" needs:"reboot" applied:"nodeHasItsSettings" doc:"IPv4 gateway"`
	IP6      netip.Addr        `json:"ip6,omitzero" warewulf:"ipaddr6" needs:"reboot" field:"node-only" applied:"nodeHasItsSettings" doc:"IPv6 address; the node can boot with one in a network of the cluster"`
	Prefix6  int               `json:"prefix6,omitempty" warewulf:"prefixlen6" needs:"reboot" default:"64" applied:"nodeHasItsSettings" doc:"length of the IPv6 prefix; default: that of the network, or 64"`
	Gateway6 netip.Addr        `json:"gateway6,omitzero" warewulf:"gateway6" needs:"reboot" applied:"nodeHasItsSettings" doc:"IPv6 gateway"`
	MTU      int               `json:"mtu,omitempty" warewulf:"mtu" needs:"reboot" applied:"nodeHasItsSettings" doc:"largest packet, in bytes; default: the driver's"`
	OnBoot   *bool             `json:"onboot,omitempty" warewulf:"onboot" needs:"reboot" default:"true" applied:"nodeHasItsSettings" doc:"whether to bring the interface up at boot; default: true"`
	Tags     map[string]string `json:"tags,omitempty" warewulf:"tags" needs:"reboot" max:"128" applied:"nodeHasItsSettings" doc:"text for templates, such as DNS1, master, vlan_id"`

	Aliases []string `json:"aliases,omitempty" since:"8" needs:"refresh" field:"node-only" applied:"TestHostsFileFollowsItsSettings" doc:"further host names of its addresses"`
}

// A BMC is a node's baseboard management controller.
//
//nolint:lll // a tag cannot be folded
type BMC struct {
	Address     netip.Addr        `json:"address,omitzero" warewulf:"ipaddr" field:"node-only" applied:"TestRedfishSwitchesMachines" doc:"IPv4 or IPv6 address of the BMC"`
	Netmask     Netmask           `json:"netmask,omitempty" warewulf:"netmask" applied:"TestBMCAddressesCountUpInTheirNetwork" doc:"netmask of its network, for bmc.write, ranges of addresses and templates"`
	Gateway     netip.Addr        `json:"gateway,omitzero" warewulf:"gateway" applied:"TestBMCAddressesCountUpInTheirNetwork" doc:"gateway of its network, for bmc.write, ranges of addresses and templates"`
	User        string            `json:"user,omitempty" warewulf:"username" applied:"TestRedfishSwitchesMachines" doc:"user name"`
	Password    Secret            `json:"password,omitzero" warewulf:"password" applied:"TestRedfishSwitchesMachines" doc:"password, which is never shown"` // in an Edit nil keeps the present one, and an empty one removes it
	Port        int               `json:"port,omitempty" warewulf:"port" applied:"TestRedfishSwitchesMachines" doc:"port; default: the driver's"`
	Driver      string            `json:"driver,omitempty" warewulf:"interface" suggest:"lanplus,lan,redfish,wol" applied:"TestRedfishSwitchesMachines" doc:"protocol: lanplus (IPMI 2.0), lan (IPMI 1.5), redfish, or wol for Wake-on-LAN without a BMC; default: lanplus"`
	Certificate string            `json:"certificate,omitempty" field:"node-only" applied:"TestRedfishSwitchesMachines" doc:"SHA-256 fingerprint of the certificate of a Redfish BMC; default: a CA that the controllers trust must have signed it"`
	VLAN        int               `json:"vlan,omitempty" warewulf:"tags.vlan" applied:"bmcIsConfigured" doc:"VLAN ID that bmc.write sets; default: the BMC keeps its own"`
	EscapeChar  string            `json:"escape_char,omitempty" warewulf:"escapechar" applied:"TestConsoleEndsWithTheEscapeCharacter" doc:"character that ends a serial console; default: ~"`
	Console     *bool             `json:"console,omitempty" applied:"TestControllersLogAConsole" doc:"whether a controller logs the serial console all the time; default: false, only while somebody reads it"`
	Write       *bool             `json:"write,omitempty" warewulf:"write" needs:"reboot" default:"false" applied:"bmcIsConfigured" doc:"whether the node writes address, VLAN and user into its BMC at boot; default: false"`
	Template    string            `json:"template,omitempty" warewulf:"template" applied:"TestSiteProgramSwitchesMachines" doc:"program in /etc/samara/power on the controllers that switches the machine, in place of a protocol"`
	Tags        map[string]string `json:"tags,omitempty" warewulf:"tags" max:"128" applied:"TestTemplatesReadTheTagsOfABMC" doc:"text for templates"`

	System string `json:"system,omitempty" since:"3" field:"node-only" applied:"TestTwoHostsAreToldApart" doc:"ID of the node's system in a Redfish BMC; default: the only host, or the one with its MAC address"`

	Channel int `json:"channel,omitempty" since:"11" needs:"reboot" applied:"bmcIsConfigured" doc:"IPMI channel of the LAN port that bmc.write sets up; default: the one in the address's subnet, or else the lowest"`
}

// Values of BMC.Driver.
const (
	BMCLANPlus   = "lanplus"
	BMCLAN       = "lan"
	BMCRedfish   = "redfish"
	BMCWakeOnLAN = "wol"
)

// A Disk is a disk of a node and its partitions.
//
//nolint:lll // a tag cannot be folded
type Disk struct {
	Device     string      `json:"device"` // its path, such as /dev/sda, or a DiskSelector for any number of disks
	WipeTable  *bool       `json:"wipe_table,omitempty" warewulf:"wipe_table" needs:"reboot" default:"false" applied:"disksAreSetUp" doc:"whether to replace the partition table"`
	Partitions []Partition `json:"partitions,omitempty" warewulf:"partitions" max:"128"`
}

// A Partition is one partition of a Disk. Its fields have the meaning that Ignition gives them.
//
//nolint:lll // a tag cannot be folded
type Partition struct {
	Label              string `json:"label"`
	Number             int    `json:"number,omitempty" warewulf:"number" needs:"reboot" applied:"disksAreSetUp" doc:"partition number; default: the next free one"`
	SizeMiB            int64  `json:"size_mib,omitempty" warewulf:"size_mib" needs:"reboot" applied:"disksAreSetUp" doc:"size in MiB; default: the rest of the disk"`
	StartMiB           int64  `json:"start_mib,omitempty" warewulf:"start_mib" needs:"reboot" applied:"disksAreSetUp" doc:"start in MiB; default: the next free place"`
	TypeGUID           string `json:"type_guid,omitempty" warewulf:"type_guid" needs:"reboot" applied:"disksAreSetUp" doc:"GPT type; default: Linux filesystem data"`
	GUID               string `json:"guid,omitempty" warewulf:"guid" needs:"reboot" applied:"disksAreSetUp" doc:"GPT unique identifier"`
	WipePartitionEntry *bool  `json:"wipe_partition_entry,omitempty" warewulf:"wipe_partition_entry" needs:"reboot" applied:"disksAreSetUp" doc:"whether to replace an existing partition that differs"`
	ShouldExist        *bool  `json:"should_exist,omitempty" warewulf:"should_exist" needs:"reboot" applied:"disksAreSetUp" doc:"whether the partition is to exist"`
	Resize             *bool  `json:"resize,omitempty" warewulf:"resize" needs:"reboot" applied:"disksAreSetUp" doc:"whether to resize an existing partition"`
}

// A Filesystem is what a block device is formatted with and where it is mounted.
//
//nolint:lll // a tag cannot be folded
type Filesystem struct {
	Device       string   `json:"device"` // the path of the block device
	Format       string   `json:"format,omitempty" warewulf:"format" needs:"reboot" suggest:"btrfs,ext4,swap,vfat,xfs" applied:"nodeHasItsSettings" doc:"ext4, xfs, swap …"`
	Path         string   `json:"path,omitempty" warewulf:"path" needs:"reboot" applied:"nodeHasItsSettings" doc:"mount point"`
	Wipe         *bool    `json:"wipe,omitempty" warewulf:"wipe_filesystem" needs:"reboot" default:"false" applied:"disksAreSetUp" doc:"whether to format the device at each boot"`
	Label        string   `json:"label,omitempty" warewulf:"label" needs:"reboot" applied:"disksAreSetUp" doc:"label"`
	UUID         string   `json:"uuid,omitempty" warewulf:"uuid" needs:"reboot" applied:"disksAreSetUp" doc:"UUID"`
	Options      []string `json:"options,omitempty" warewulf:"options" needs:"reboot" applied:"disksAreSetUp" doc:"options for mkfs, one word each"`
	MountOptions string   `json:"mount_options,omitempty" warewulf:"mount_options" needs:"reboot" applied:"nodeHasItsSettings" doc:"mount options, separated by commas"`
}

// A RootMode is how a node's root filesystem is made. "" is RootOverlay.
type RootMode string

// The modes: overlay mounts a tmpfs over the image, which stays one file in RAM; tmpfs unpacks the image into a tmpfs.
const (
	RootOverlay RootMode = "overlay"
	RootTmpfs   RootMode = "tmpfs"
	RootDisk    RootMode = "disk" // as overlay, with the image and the writable layer on a local disk
)

// ParseRootMode reads a mode, or what Warewulf calls it: initramfs for overlay, ramfs for tmpfs. Others are returned as they are.
func ParseRootMode(s string) (RootMode, error) {
	switch s {
	case "initramfs":
		return RootOverlay, nil
	case "ramfs":
		return RootTmpfs, nil
	}
	return RootMode(s), nil
}

// SeedAfterBoot is how long a node seeds its image once it has booted: one of the words below, or a duration in Go's form.
// "" is SeedAlways. While it boots it seeds in any case, since other nodes wait for its pieces.
type SeedAfterBoot string

// The words. SeedUntilRollout is SeedAlways while there is a rollout, and then SeedNever.
const (
	SeedAlways       SeedAfterBoot = "always"
	SeedNever        SeedAfterBoot = "never"
	SeedUntilRollout SeedAfterBoot = "until-rollout-done"
)

// Duration returns how long a node seeds after boot; false if s is a word.
func (s SeedAfterBoot) Duration() (time.Duration, bool) {
	d, err := time.ParseDuration(string(s))
	return d, err == nil
}

// A Secret is bytes that are never printed or logged. It is encoded only into the replicated log, snapshots, and the
// response to the one peer it is for.
type Secret []byte

const redacted = "(secret)"

// String hides the bytes.
func (s Secret) String() string { return redacted }

// GoString hides the bytes.
func (s Secret) GoString() string { return redacted }

// Format hides the bytes, whatever the verb.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(redacted)) }

// LogValue hides the bytes.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalJSON writes base64, as for a []byte.
func (s Secret) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(s)) }

// clone returns a copy of s that shares no memory with it.
func (s Settings) clone() Settings {
	settingFields.unshare(reflect.ValueOf(&s).Elem())
	s.Zeros = slices.Clone(s.Zeros)
	return s
}

// Primary returns the interface that PrimaryNetwork names, or else the first by name; false if there is none. It knows
// nothing of networks: State.Primary returns the interface with the node's own address.
func (s Settings) Primary() (Interface, bool) {
	var first Interface
	found := false
	for _, i := range s.Interfaces {
		if i.Name == s.PrimaryNetwork {
			return i, true
		}
		if !found || i.Name < first.Name {
			first, found = i, true
		}
	}
	return first, found && s.PrimaryNetwork == ""
}
