package problem

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/serverprobe"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// Facts are what the checks look at, as one controller knows them.
type Facts struct {
	Now         time.Time
	State       fleet.State
	Self        Self
	Controllers []Controller // all of them, also the one that checks
	Nodes       nodestate.Summary
	Rollouts    []rollout.RolloutView // the rollouts and other operations that are running
	BannedPeers []BannedPeer
	Unknown     []fleet.UnknownMachine
	Webhooks    []FailingWebhook
	Schedulers  scheduler.Statuses
	BMCFaults   map[string]string // see inventory.Store.BMCFaults
	Survey      Survey

	ImageSecrets map[fleet.ImageRef][]secretscan.Secret // see secretscan.Cache.Published

	Unquarantined []string // see quarantine.Chooser.Excess

	Crashes map[string]time.Time // see observe.Journal.Crashes; only Monitor.Events reads it
}

// A Kind is one kind of problem, with the check that finds it.
type Kind struct {
	Code     Code
	Severity Severity
	Meaning  string // for docs/reference/problems.md

	scope scope
	check func(Facts) []finding
}

// A scope is who can find a kind of problem, and when.
type scope int

const (
	everywhere  scope = iota // every controller, at any time
	onSelf                   // only the controller that has it
	byAnswer                 // every controller, while the one that has it answers
	bySurvey                 // every controller, once it has a current Survey
	byProbe                  // every controller, once it has probed the server
	byScheduler              // every controller, once the leader has asked the scheduler
	byNode                   // every controller; it cannot end while the node is dead or out of sight
)

// The codes for which a Monitor or the ranking of offenders has rules of their own.
const (
	codeNoLeader        Code = "no-leader"
	codeProbesUnsent    Code = "probes-unsent"
	CodeNodeSilent      Code = "node-silent"
	CodeNodePanicked    Code = "node-panicked"
	CodeNodesDown       Code = "nodes-down"
	CodeNodeQuarantined Code = "node-quarantined"
	CodeFabricFailing   Code = "fabric-failing"
)

// Kinds returns all kinds of problems, in the order in which they are shown. A released code never changes its meaning.
func Kinds() []Kind {
	return []Kind{
		{codeNoLeader, Critical, "This controller cannot reach a leader, so changes are refused.", everywhere,
			noLeader},
		{"controller-down", Warning, "Another controller does not answer.", everywhere, controllersDown},
		{"disk-unwritable", Critical, "A controller cannot write to its disk.", byAnswer, controllers(diskUnwritable)},
		{"disk-low", Warning, "A controller has too little disk space for new images.", byAnswer, diskLow},
		{"clock-skew", Warning, "The clocks of two controllers differ.", byAnswer, controllers(clockSkew)},
		{"blobs-missing", Warning, "Image files are missing on a controller.", byAnswer, anyBlobsMissing},
		{"image-unavailable", Critical, "This controller cannot serve an image version.", onSelf, imageUnavailable},
		{"image-secret", Warning, "An image version contains a secret, which the boot network can read.", everywhere,
			imageSecrets},
		{"loaders-missing", Critical, "This controller has no usable shim and GRUB for nodes with secure_boot.", onSelf,
			loadersMissing},
		{"loaders-revoked", Warning, "A shim from an earlier boot has revoked a node's new boot loaders.", onSelf,
			loadersRevoked},
		{"modules-untrusted", Warning, "Secure Boot may reject the signing key of a node's kernel modules.", onSelf,
			modulesUntrusted},
		{codeNoCertificates, Critical, "A controller cannot use the cluster's keys.", onSelf, noCertificates},
		{"port-in-use", Critical, "This controller cannot open its ports on a boot network.", onSelf, portInUse},
		{"dns-port", Warning, "This controller cannot open the DNS port.", onSelf, dnsPort},
		{"address-conflict", Warning, "A node and this controller have the same IP address.", onSelf, addressConflict},
		{"neighbour-table", Warning, "This controller's ARP or IPv6 neighbour table is too small for its nodes.",
			onSelf, neighbourTable},
		{codeProbesUnsent, Warning, "This controller cannot send liveness probes to nodes.", onSelf, probesUnsent},
		{"network-unreachable", Critical, "Nodes on a network cannot reach any controller.", everywhere,
			networkUnreachable},

		{nameServerFailing, Warning, "A DNS server of the nodes is unreachable, or refuses queries.", byProbe,
			servers(serverprobe.DNS, "name server", fixNameServer)},
		{timeServerFailing, Warning, "An NTP server of the nodes is unreachable or not synchronised.", byProbe,
			servers(serverprobe.NTP, "time server", fixTimeServer)},
		{kubernetesFailing, Warning,
			"The Kubernetes API server is not configured, is unreachable, or refuses the token.",
			byProbe, apiServerFailing},
		{"slurm-failing", Warning, "The leading controller cannot query, drain or resume Slurm nodes.", byScheduler,
			slurmFailing},
		{codeSlurmAccess, Warning, "Slurm's commands are missing or not permitted on a controller.", byScheduler,
			slurmAccess},
		{codeSchedulerUnknown, Warning, "A node is unknown to its scheduler, and cannot be drained.", byScheduler,
			schedulerUnknown},
		{"webhook-failing", Warning, "Notifications do not reach a webhook.", everywhere, webhookFailing},
		{"keys-rotating", Warning, "A rotation of the cluster's keys is not finished.", everywhere, keysRotating},
		{"keys-old", Warning, "The cluster's keys are over five years old, or dated in the future.", everywhere,
			keysOld},
		{"credential-expiring", Warning, "A user's certificate or a scheduler's token expires within two weeks.", byAnswer,
			credentialExpiring},
		{"rollout-paused", Warning, "A rollout is paused.", everywhere, paused(fleet.ObjectRollout)},
		{"rollout-blocked", Warning, "A rollout waits because its first nodes (canaries) are down.", everywhere,
			rolloutBlocked},
		{"rollout-rolled-back", Warning, "A rollout was rolled back in the last day.", everywhere, rolloutRolledBack},
		{"operation-paused", Warning, "An operation other than a rollout is paused.", everywhere,
			paused(fleet.ObjectOperation)},
		{"operation-blocked", Warning,
			"An operation, such as a rollout, is blocked by max_down, the start order or a scheduler.",
			everywhere, operationBlocked},
		{"cluster-stopped", Warning, "The cluster is stopped, and its nodes take no jobs.", everywhere, clusterStopped},
		{"repair-stopped", Warning, "Automatic repairs have stopped, because many nodes failed together.", everywhere,
			repairStopped},
		{"repair-failed", Warning, "The automatic repair of a node has failed.", everywhere, repairFailed},
		{"maintenance-overdue", Warning, "A maintenance is past its planned end.", everywhere, maintenanceOverdue},
		{"replacement-requested", Warning, "An operator must confirm a technician's hardware replacement.", everywhere,
			replacementRequested},
		{"node-held", Warning, "Nodes stay at an earlier configuration until a rollout updates them.", everywhere,
			nodeHeld},
		{"setting-invalid", Warning, "A stored setting is no longer valid.", bySurvey, settingInvalid},
		{"slurm-memory", Warning, "Nodes have no memory size set, so Slurm assumes 1 MB.", bySurvey, slurmMemory},
		{"bmc-withheld", Warning, "A BMC setting, such as a shared password, is not sent to a node.",
			bySurvey, bmcWithheld},
		{"files-broken", Critical, "The overlays of nodes cannot be rendered.", bySurvey, filesBroken},
		{"files-wrong", Warning, "An overlay file is wrong, or cannot be checked.", bySurvey, filesWrong},
		{"secret-readable", Warning, "All users of a node can read a secret in an overlay file.",
			bySurvey, secretReadable},

		{CodeNodesDown, Critical, "Many nodes went down together in the last day.", byNode,
			nodes(nodestate.LostTogether, fixTogether, checkPower, powerOn, powerCycle, powerOff)},
		{CodeFabricFailing, Critical, "Many nodes have lost InfiniBand or RoCE links at the same time.", byNode,
			nodes(nodestate.FabricDown, fixFabric, listFaults)},
		{"quarantine-limit", Critical, "Too many nodes are broken to quarantine them all, so some still get jobs.", byNode,
			quarantineLimit},
		{"image-missing", Critical, "A node's configured image or kernel does not exist.", everywhere,
			nodes(nodestate.NoImage, fixImage, images)},
		{"node-failing", Warning, "A node's boot step fails, or controllers refuse its reports.", byNode, nodeFailing},
		{"attestation-failed", Warning, "A node has the wrong TPM, or has not proved what it booted.", byNode,
			attestationFailed},
		{"firmware-changed", Warning, "A node's TPM reports changed firmware.", byNode,
			nodes(nodestate.NewFirmware, fixFirmware, acceptFirmware)},
		{"secure-boot-off", Warning, "A node with secure_boot runs with Secure Boot off.", byNode,
			nodes(nodestate.SecureBootOff, fixSecureBoot, reboot)},
		{"node-stuck", Warning, "A boot makes no progress.", byNode,
			repairable(nodestate.Stuck, fixStuck, powerCycle, console)},
		{CodeNodeQuarantined, Warning, "A node fails a health check or has a fault, and gets no jobs.", byNode,
			repairable(nodestate.Quarantined, fixQuarantined, logs, startMaintenance)},
		{"quarantine-failed", Warning, "A quarantined node could not be drained, and may still get jobs.", byScheduler,
			quarantineFailed},
		{"wipe-failed", Warning, "A node cannot erase a disk, or has skipped a requested wipe.", everywhere,
			wipeFailed},
		{CodeNodePanicked, Warning, "The logged console of a node shows a kernel panic.", byNode,
			repairable(nodestate.Panicked, fixPanicked, console, logs, powerCycle)},
		{CodeNodeSilent, Warning, "A node went down unexpectedly in the last day.", byNode,
			repairable(nodestate.Lost, fixSilent, logs, powerCycle, powerOff)},
		{"node-flapping", Warning, "A node rebooted unexpectedly three times in an hour.", byNode,
			nodes(nodestate.Flapping, fixFlapping, lastLogs, powerOff)},
		{"node-degraded", Warning, "A mount, a network interface or a systemd unit has failed on a node.", byNode,
			nodes(nodestate.Degraded, fixDegraded, refresh, reboot)},
		{"hardware-fault", Warning, "A GPU, a DIMM, a PCI device or a link of a running node has failed.", byNode,
			hardwareFault},
		{"disk-fallback", Warning, "A node runs from RAM, although it should run from its disk.", byNode,
			nodes(nodestate.DiskFallback, fixFallback, reboot)},
		{"bmc-failed", Warning, "A node cannot configure its BMC.", byNode,
			nodes(nodestate.BMCFailed, fixBMC, reboot, leaveBMC)},
		{"bmc-unusable", Warning, "A BMC does not answer, refuses the password, or has an unexpected certificate.",
			everywhere, bmcUnusable},
		{"baseline-mismatch", Warning, "A node's firmware or BIOS settings differ from the required ones.", everywhere,
			baselineMismatch},
		{"baseline-unchecked", Warning, "Some required firmware or BIOS settings of a node cannot be checked.", byNode,
			nodes(nodestate.BaselineUnchecked, fixUnchecked, readHardware)},
		{"bios-pending", Warning, "Changed BIOS settings will take effect at the next boot.", everywhere,
			nodes(nodestate.BIOSPending, fixPending, reboot, readHardware)},
		{"node-drifted", Warning, "Overlay files were changed locally on a node.", byNode, nodeDrifted},
		{"files-stale", Warning, "A running node cannot apply its new overlay files.", byNode,
			nodes(nodestate.StaleFiles, fixStale)},
		{"agent-outdated", Warning, "The agent of a running node is too old for its settings.", byNode,
			nodes(nodestate.OldAgent, nextCommand, reboot)},
		{"image-outdated", Warning,
			"A node has run an old image version for longer than the setting outdated_after allows.", byNode,
			imageOutdated},
		{"wrong-mac", Warning, "An unknown machine tries to boot. A node's configured MAC address may be wrong.",
			everywhere, wrongMAC},
		{"new-machine", Warning, "An unknown machine asks to boot from the switch port of a node.", everywhere,
			otherMachines(nodestate.NewMachine, fixNewMachine)},
		{"wrong-port", Warning, "A node has booted at the switch port of another node.", everywhere,
			nodes(nodestate.WrongPort, fixWrongPort, reboot)},
		{"bmc-pool-full", Warning, "A network's DHCP pool has no address left for a BMC.", everywhere, bmcPoolFull},
		{"dhcp-conflict", Warning, "An external DHCP server sends a node a wrong reply or no reply.", byNode,
			nodes(nodestate.WrongAnswer, fixDHCP, reboot)},
		{"user-ports", Warning, "Unprivileged users could obtain a node's certificate.", byNode,
			nodes(nodestate.UserPorts, fixUserPorts, reboot)},
		{"swarm-blocked", Warning, "A node downloaded its image only from controllers, without BitTorrent.", byNode,
			nodes(nodestate.SwarmBlocked, fixSwarm, reboot)},
		{"peer-banned", Warning, "A node sent corrupt image data to other nodes.", everywhere, peerBanned},
	}
}

// ParseCode returns the code of a kind of problem. The error wraps fleet.ErrInvalid.
func ParseCode(text string) (Code, error) {
	var codes []string
	for _, k := range Kinds() {
		codes = append(codes, string(k.Code))
	}
	if slices.Contains(codes, text) {
		return Code(text), nil
	}
	advice := "samara problem list shows the code of each problem"
	if near := phrase.Nearest(text, codes); near != "" {
		advice = "did you mean " + near + "?"
	}
	return "", fmt.Errorf("%w problem code %.40q; %s", fleet.ErrInvalid, text, advice)
}
