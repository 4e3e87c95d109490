package pending

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/fieldtag"
	"github.com/samara-hpc/samara/internal/config/hostnames"
)

// digests have a short hash for each reason whose settings are set. A fleet.SettingsDigest is their encoded form.
//
// Digests outlast an upgrade in the certificates of running nodes. A release that computes other hashes for the same
// configuration must raise digestVersion, or every node would seem to need a reboot. A new setting changes no hash
// while it is not set.
type digests = url.Values

const (
	versionKey    = "v"
	digestVersion = "1"
)

// schedulerKey has the scheduler that a boot has joined, by its name. It is no reason for a reboot, but a release
// before schedulerFormat would take it for one.
const (
	schedulerKey    = "scheduler"
	schedulerFormat = 18
)

// defaults are the values that have the same effect as an unset field, by fleet.Field.Path.
var defaults = fieldtag.ByPath("default")

// bmcFields are the settings that a node with bmc.write writes into its BMC at boot.
var bmcFields = []string{
	"bmc.address", "bmc.netmask", "bmc.gateway", "bmc.user", "bmc.password", "bmc.vlan", "bmc.channel", "bmc.write",
}

// IsWrittenToBMC reports whether a field is applied at boot on a node that writes its BMC.
func IsWrittenToBMC(path string) bool { return slices.Contains(bmcFields, path) }

// reasonOf returns the reason that a change of a field gives, or "". That is the first name in its path, except for
// the fields of the BMC.
func reasonOf(f fleet.Field) string {
	switch {
	case IsWrittenToBMC(f.Path):
		return f.Path
	case f.Needs != fleet.NeedsReboot:
		return ""
	case f.Path == "netboot": // a node whose agent reports was booted by controllers
		return ""
	}
	first, _, _ := strings.Cut(f.Path, ".")
	return first
}

// A Target is what one boot of a node applies.
type Target struct {
	State  fleet.State    // the present one
	Config fleet.State    // with the configuration that the node gets; see fleet.State.For
	Image  fleet.ImageRef // with a version
}

// node returns a resolved node of t.State with the settings of t.Config, as far as a hold covers them.
func (t Target) node(present fleet.Node) fleet.Node {
	if t.Config.Revision() == t.State.Revision() {
		return present
	}
	n, err := t.Config.Resolve(present.Name)
	if err != nil {
		return present // it is newer than that configuration
	}
	n.KernelVersion, n.BMC = present.KernelVersion, present.BMC
	n.SecureBoot, n.Attestation = present.SecureBoot, present.Attestation
	return n
}

// Digest returns the digest of a boot that enrolls now. n is the resolved node. kernel is what its agent says, or nil.
// A soft reboot keeps the kernel of the boot before, whose digest is kept; for other boots that is "".
func (t Target) Digest(n fleet.Node, kernel *fleet.RunningKernel, kept fleet.SettingsDigest) fleet.SettingsDigest {
	d := t.digests(t.node(n))
	if before, ok := parse(kept); ok {
		for _, reason := range []string{kernelVersion, kernelArgs, "secure_boot", attestation} {
			d[reason] = before[reason]
		}
	}
	if kernel != nil {
		namesPort := func(arg string) bool { return strings.HasPrefix(arg, "samara.ifname=") } // from interfaces
		d[kernelVersion] = hash(kernel.Release)
		d[kernelArgs] = hash(strings.Join(slices.DeleteFunc(slices.Clone(kernel.Args), namesPort), " "))
	}
	if name := t.State.SchedulerOfName(n.Name); name != "" && t.State.Format() >= schedulerFormat {
		d.Set(schedulerKey, string(name))
	}
	return fleet.SettingsDigest(d.Encode())
}

// Scheduler returns the scheduler that a node had when a boot enrolled, or "" if it had none or that is not known.
func Scheduler(b fleet.Boot) fleet.Scheduler {
	booted, _ := parse(b.Settings)
	return fleet.Scheduler(booted.Get(schedulerKey))
}

// RunningKernel returns the release of the kernel that a boot of the version v runs, or "" if that is not known.
func RunningKernel(b fleet.Boot, v fleet.ImageVersion) string {
	booted, ok := parse(b.Settings)
	for _, one := range v.ByKernel() {
		if slices.Equal(booted[kernelVersion], hash(one.KernelRelease)) || !ok && len(v.Kernels) == 0 {
			return one.KernelRelease
		}
	}
	return ""
}

// parse returns false for a digest that another release has computed in another way, and for none.
func parse(text fleet.SettingsDigest) (digests, bool) {
	d, err := url.ParseQuery(string(text))
	return d, err == nil && d.Get(versionKey) == digestVersion
}

// digests hashes the settings that the boot applies. n is the result of t.node.
func (t Target) digests(n fleet.Node) digests {
	texts := t.fieldTexts(n)
	texts[kernelArgs] = strings.ReplaceAll(strings.Join(n.KernelArgs, " "), `"`, "") // as the kernel reads them
	_, version, _ := t.State.ImageVersion(t.Image)
	version, _ = version.WithKernel(n.KernelVersion) // a node cannot boot without it
	texts[kernelVersion] = version.KernelRelease
	delete(texts, Image) // reports name it

	if t.State.DisksEnabled() { // a partition or a filesystem is made even if it has nothing but a name
		texts["disks"] += names(n.Disks, func(d fleet.Disk) string {
			return d.Device + names(d.Partitions, func(p fleet.Partition) string { return p.Label })
		})
		texts["filesystems"] += names(n.Filesystems, func(f fleet.Filesystem) string { return f.Device })
	}
	primary, _ := t.Config.Primary(n.Settings)
	if on, ok := t.Config.NetworkOfInterface(primary); ok {
		own := primary.Gateway
		if on.IsIPv6() {
			own = primary.Gateway6
		}
		texts[network] = fmt.Sprint(on.Subnet, cmp.Or(own, on.Gateway), on.DNS, on.Domain)
	}
	if full := hostnames.Hostname(t.Config, n); full != n.Name {
		texts["full_hostname"] = full // an alias needs no reboot otherwise
	}
	if t.Config.ServesDNS() {
		texts[dnsServe] = "true"
	}
	cluster, _ := t.Config.Cluster()
	texts[authorizedKeys] = strings.Join(cluster.AuthorizedKeys, "\n")
	if texts[bmcPassword] != "" {
		// Viewers see digests. They must not be able to test a guess, or to see that two nodes have one password.
		mac := hmac.New(sha256.New, cluster.IDKey)
		mac.Write(slices.Concat([]byte("bmc-password\x00"), primary.MAC[:], n.BMC.Password))
		texts[bmcPassword] = string(mac.Sum(nil))
	}

	d := digests{versionKey: {digestVersion}}
	for reason, text := range texts {
		d[reason] = hash(text)
	}
	return d
}

// fieldTexts returns the paths and values of the settings of n that need a reboot and have an effect, by reason.
func (t Target) fieldTexts(n fleet.Node) map[string]string {
	n.Tags, n.Resources = nil, nil // they need no reboot, and may be long
	texts := map[string]string{}
	for path, value := range n.Values() {
		f, _ := fleet.FieldByPath(path)
		switch reason := reasonOf(f); {
		case reason == "", value == defaults[f.Path], f.Kind == fleet.KindNumber && value == "0":
		case t.State.UnappliedPart(n.Settings, path) != "":
		case IsWrittenToBMC(path) && !t.State.WritesBMC(n.Settings):
		default:
			texts[reason] += path + "\x00" + value + "\x00"
		}
	}
	return texts
}

// names joins the names of the items of a list, in its order.
func names[T any](list []T, name func(T) string) (text string) {
	for _, item := range list {
		text += "\x00" + name(item)
	}
	return text
}

// hash returns the value of a text in digests, which is none for an empty text. One change in four billion is missed.
func hash(text string) []string {
	if text == "" {
		return nil
	}
	sum := sha256.Sum256([]byte(text))
	return []string{hex.EncodeToString(sum[:4])}
}

// differences returns the reasons whose settings differ between a boot and the next one, in no order.
func differences(booted, next digests) (reasons []string) {
	all := maps.Clone(booted)
	maps.Copy(all, next)
	delete(all, schedulerKey)
	for reason := range all {
		// A BMC keeps what is no longer set, and a boot that is no longer attested runs the same programs.
		needsNothing := next.Get(reason) == "" && (IsWrittenToBMC(reason) || reason == attestation)
		if booted.Get(reason) != next.Get(reason) && !needsNothing {
			reasons = append(reasons, reason)
		}
	}
	return reasons
}
