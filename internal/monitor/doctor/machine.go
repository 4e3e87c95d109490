package doctor

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/monitor/serverprobe"
)

// install returns the command that installs a package, given its names for apt-get, dnf and zypper. It is "" on a
// machine that has none of them.
func install(apt, dnf, zypper string) string {
	for _, manager := range [][2]string{{"apt-get", apt}, {"dnf", dnf}, {"zypper", zypper}} {
		if findProgram(manager[0]) != "" {
			return manager[0] + " install " + manager[1]
		}
	}
	return ""
}

func checkPrograms(ctx context.Context, h Head) (findings []Finding) {
	missing := func(result Result, what, command string) {
		findings = append(findings, Finding{Result: result, What: what, Fix: "install it", Command: command})
	}
	if !h.HasAgents {
		findings = append(findings, Finding{
			Result: Problem,
			What:   "this samara was built without the nodes' agent, and works only as a client",
			Fix:    "install a package of Samara, or run make install in its sources",
		})
	}
	if err := image.CheckTool(ctx); err != nil {
		what := err.Error()
		if errors.Is(err, exec.ErrNotFound) {
			what = "mksquashfs is missing, so no image can be imported"
		}
		missing(Problem, what, install("squashfs-tools", "squashfs-tools", "squashfs"))
	}
	if findProgram("mkfs.ext4") == "" {
		missing(Warning, "mkfs.ext4 is missing, which the commands image shell and image exec need",
			install("e2fsprogs", "e2fsprogs", "e2fsprogs"))
	}
	if findProgram("ssh") == "" {
		missing(Warning, "ssh is missing, so you cannot log in to nodes",
			install("openssh-client", "openssh-clients", "openssh-clients"))
	}
	return orPassed(findings, "mksquashfs, mkfs.ext4 and ssh are installed")
}

func checkLoaders(h Head) Finding {
	hasARM, err := netboot.CheckLoaders(h.LoaderDir)
	f := Finding{Result: Problem, Fix: "install iPXE", Command: install("ipxe", "ipxe-bootimgs", "ipxe-bootimgs")}
	isARM := func(v fleet.ImageVersion) bool { return v.Arch == "arm64" }
	switch {
	case err != nil:
		f.What = err.Error()
	case hasARM:
		return passed("iPXE is installed for BIOS, and for UEFI on x86-64 and arm64")
	case !slices.ContainsFunc(h.cluster().Versions, isARM):
		return passed("iPXE is installed for BIOS and for UEFI on x86-64, but not for arm64")
	default:
		return Finding{
			Result: Warning,
			What:   "the cluster has images for arm64, but iPXE for arm64 is missing",
			Fix:    "put its snponly.efi beside the other loaders as snponly-arm64.efi, and restart the controller",
		}
	}
	if h.LoaderDir != "" {
		f.Fix, f.Command = "copy undionly.kpxe and snponly.efi of iPXE to "+h.LoaderDir+", or leave out --loader-dir", ""
	} else if !errors.Is(err, fs.ErrNotExist) {
		f.Fix, f.Command = "install the package of iPXE again", ""
	}
	return f
}

// checkDisk checks the filesystem that has the controller's directory, or will have it.
func checkDisk(h Head) Finding {
	var disk unix.Statfs_t
	dir := h.Dir
	err := unix.Statfs(dir, &disk)
	for errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		err = unix.Statfs(dir, &disk)
	}
	if err != nil {
		return unchecked("the free space in "+dir+" cannot be read", err)
	}
	versions := h.cluster().Versions
	free, wanted := int64(disk.Bavail)*disk.Bsize, problem.WantedSpace(versions)
	f := Finding{Result: Problem, Fix: "free space on that filesystem, enlarge it, or mount another one at " + h.Dir}
	switch {
	case disk.Flags&unix.ST_RDONLY != 0:
		f.What, f.Fix = "the filesystem of "+dir+" is read-only", "mount it for writing, or mount another one at "+h.Dir
	case disk.Files > 0 && disk.Ffree == 0:
		f.What = "the filesystem of " + dir + " has no free inode"
	case free < wanted:
		f.What = fmt.Sprintf("only %s are free in %s, and new images need %s",
			phrase.BinarySize(free), dir, phrase.BinarySize(wanted))
		if len(versions) > 0 { // nodes boot from those
			f.Result = Warning
		}
	default:
		return passed("%s are free in %s", phrase.BinarySize(free), dir)
	}
	return f
}

// checkNeighbours checks the neighbour table of each address family that nodes boot with.
func checkNeighbours(h Head, links []link) (findings []Finding) {
	own, err := ownLinks(h.Self.Address)
	if err != nil {
		return []Finding{unchecked("the addresses of this machine cannot be listed", err)}
	}
	nodes := h.cluster().NodeAddresses
	for _, ipv6 := range familiesOf(h, links) {
		if limit, err := neighbourLimit(ipv6); err != nil {
			findings = append(findings, unchecked("the size of the neighbour table cannot be read", err))
		} else {
			findings = append(findings, judgeNeighbours(nodes, own, problem.NeighbourTable{IPv6: ipv6, Limit: limit}))
		}
	}
	return findings
}

// judgeNeighbours returns whether the addresses of nodes that are on this machine's own links fit into a table.
func judgeNeighbours(nodes []netip.Addr, own []link, table problem.NeighbourTable) Finding {
	for _, a := range nodes {
		if a.Is6() == table.IPv6 && slices.ContainsFunc(own, func(l link) bool { return l.network.Subnet.Contains(a) }) {
			table.Addresses++
		}
	}
	if what, command := table.Fault(); what != "" {
		const fix = "raise the limits now, and put the same values into a file in /etc/sysctl.d"
		return Finding{Result: Warning, What: what, Fix: fix, Command: command}
	}
	name := "ARP"
	if table.IPv6 {
		name = "IPv6 neighbour"
	}
	return passed("the %s table has room for %d addresses of nodes, and %d are configured",
		name, table.Room(), table.Addresses)
}

// neighbourLimit returns gc_thresh3 of one family. Unlike the sysctl, rtnetlink(7) has it in every namespace.
func neighbourLimit(ipv6 bool) (int, error) {
	const headerSize, name, thresh3 = 4, 1, 4 // struct ndtmsg, NDTA_NAME and NDTA_THRESH3 of linux/neighbour.h
	family, cache := byte(unix.AF_INET), "arp_cache"
	if ipv6 {
		family, cache = unix.AF_INET6, "ndisc_cache"
	}
	request := nl.NewNetlinkRequest(unix.RTM_GETNEIGHTBL, unix.NLM_F_DUMP)
	request.AddRawData([]byte{family, 0, 0, 0})
	messages, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGHTBL)
	if err != nil {
		return 0, err
	}
	for _, m := range messages {
		table, err := nl.ParseRouteAttrAsMap(m[headerSize:])
		if err == nil && bytes.HasPrefix(table[name].Value, []byte(cache)) && len(table[thresh3].Value) == 4 {
			return int(binary.NativeEndian.Uint32(table[thresh3].Value)), nil
		}
	}
	return 0, errors.New("the kernel lists no table " + cache)
}

func checkClock(ctx context.Context, h Head) []Finding {
	var clock unix.Timex // without modes, it is only read
	_, err := unix.Adjtimex(&clock)
	if err != nil {
		return []Finding{unchecked("the state of the clock cannot be read", err)}
	}
	findings := []Finding{judgeClock(time.Now(), h.cluster().Created, clock.Status&unix.STA_UNSYNC == 0)}
	if !h.cluster().ServesTime {
		return findings
	}
	prober := serverprobe.Prober{Dial: new(net.Dialer).DialContext}
	own := serverprobe.Target{
		Server:     serverprobe.Server{Protocol: serverprobe.NTP},
		Address:    h.Self.Address,
		Controller: h.Self.ID,
	}
	if err := prober.Ask(ctx, own); err != nil {
		what := "nodes take their time from this machine, but its time server " + err.Error()
		findings = append(findings, Finding{Result: Warning, What: what, Fix: problem.FixTimeServer(own)})
	}
	return findings
}

// judgeClock returns the finding about a clock. created is the time of the cluster's authority, or zero.
func judgeClock(now, created time.Time, synchronised bool) Finding {
	const layout = time.DateTime + " UTC"
	f := Finding{Fix: "run a time service that reaches a time server; chronyc sources shows those of chrony"}
	if findProgram("chronyd") == "" {
		f.Command = install("chrony", "chrony", "chrony")
	}
	switch reads := "the clock reads " + now.UTC().Format(layout); {
	case now.Before(created.Add(-time.Hour)): // certificates begin an hour before they are issued
		f.Result = Problem
		f.What = reads + ", but the cluster's certificates are from " + created.UTC().Format(layout)
	case !synchronised:
		f.Result = Warning
		f.What = reads + ", and no time service keeps it; certificates and the clocks of nodes depend on it"
	default:
		return passed("%s, and is synchronised", reads)
	}
	return f
}
