package bootagent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
)

// nodeFilesTimeout limits writeNodeFiles.
const nodeFilesTimeout = filesTimeout + volumesTimeout + time.Minute

// writeNodeFiles fetches the node's files, writes them, and mounts the disks over them. That is one step, so that a
// retry gets the files of a configuration that was corrected meanwhile.
func (a *agent) writeNodeFiles(ctx context.Context) (string, error) {
	files, err := a.files.fetch(ctx)
	if err != nil {
		return "", fmt.Errorf("fetch the node's files: %w", err)
	}
	if err := a.containers.Unmount(); err != nil {
		return "", fmt.Errorf("unmount the storage of containers: %w", err)
	}
	// No file may land on a disk, where it would outlast its overlay.
	if err := disksetup.Unmount(a.disks.volumes, a.newRoot); err != nil {
		return "", err
	}
	own := slices.Concat(takeoverFiles(a.newRoot, a.iface, files), driverFiles(a.cmdline.Drivers),
		encryptionFiles(a.manifest.Disks))
	err = a.files.boot(a.manifest, a.iface.Lease, files, own...)
	if a.disks.mount(ctx); err != nil {
		return "", fmt.Errorf("write the node's files into the image: %w", err)
	}
	a.faults.interfaces = files.Interfaces
	a.files.publish()
	if a.machine.owned {
		if err := a.startSELinux(ctx); err != nil {
			return "", fmt.Errorf("start SELinux: %w", err)
		}
		if err := unix.Sethostname([]byte(a.manifest.Node)); err != nil {
			return "", fmt.Errorf("set the host name: %w", err)
		}
		// This comes after the policy is loaded, which would drop the labels of the files that are copied into RAM.
		return a.manifest.Node + a.containers.Mount(ctx, a.disks.status().Root), nil
	}
	return a.manifest.Node, nil
}

// boot writes resolv.conf, machine-id, root's authorized keys and the files of overlays into the root, that is into the
// upper layer of its overlayfs. The image configures its network itself; until then the boot interface keeps its
// address.
func (n *nodeFiles) boot(m fleet.Manifest, l bootnet.Lease, files fleet.NodeFiles, own ...fleet.NodeFile) (err error) {
	own = append(own, fleet.NodeFile{Path: "/etc/resolv.conf", Content: resolvConf(m, l), Mode: 0o644})
	if m.MachineID != "" { // otherwise the image's init generates one
		own = append(own, fleet.NodeFile{Path: "/etc/machine-id", Content: []byte(m.MachineID + "\n"), Mode: 0o444})
	}
	if n.keys, err = newRootKeys(n.root, m.AuthorizedKeys, files); err != nil {
		return err
	}
	hostKeys, err := replaceHostKeys(n.root, files.Files)
	if err != nil {
		return fmt.Errorf("replace the image's SSH host keys: %w", err)
	}
	if err := n.root.Boot(slices.Concat(own, n.keys.own, hostKeys), n.keys.addTo(files)); err != nil {
		return err
	}
	n.commands, n.systemCommands = files.OnChange, files.SystemOnChange
	n.status = fleet.OverlayStatus{
		System:   fleet.FilesVersion{ID: files.SystemID, Revision: files.Revision},
		Runtime:  fleet.FilesVersion{ID: files.RuntimeID, Revision: files.Revision},
		Compared: true,
	}
	return nil
}

// resolvConf returns /etc/resolv.conf: what the manifest has, else what the DHCP server sent.
func resolvConf(m fleet.Manifest, l bootnet.Lease) []byte {
	servers, domain := m.DNS, m.Domain
	if len(servers) == 0 {
		servers = l.DNS
	}
	if domain == "" && fleet.CheckDomain(l.Domain) == nil {
		domain = l.Domain
	}
	var b bytes.Buffer
	if domain != "" {
		fmt.Fprintf(&b, "search %s\n", domain)
	}
	for _, s := range servers[:min(len(servers), fleet.MaxDNS)] {
		fmt.Fprintf(&b, "nameserver %s\n", s)
	}
	return b.Bytes()
}

// rootKeys add the cluster's keys to root's authorized_keys in each layer that the node boots with. So they are no
// drift, and they stay when an overlay leaves. A later version of an overlay's file is written as it is: it may have
// dropped a key on purpose.
type rootKeys struct {
	file   string           // root's authorized_keys
	own    []fleet.NodeFile // the file and its directories, for the layer below the overlays
	booted []keyFile
}

// A keyFile is an overlay's authorized_keys or its directory, and what is written in its place.
type keyFile struct{ original, withKeys fleet.NodeFile }

// newRootKeys returns the keys for a boot with these files.
func newRootKeys(root *reconcile.Root, keys []string, files fleet.NodeFiles) (rootKeys, error) {
	passwd, err := root.Preview(files.Files, "/etc/passwd")
	if err != nil && !errors.Is(err, fs.ErrNotExist) && len(keys) > 0 {
		return rootKeys{}, fmt.Errorf("read /etc/passwd: %w", err)
	}
	k := rootKeys{file: path.Join(rootHome(passwd), ".ssh/authorized_keys")}
	if len(keys) == 0 {
		return k, nil
	}
	// sshd requires that file and directory belong to root alone.
	dir := fleet.NodeFile{Path: path.Dir(k.file), Type: fleet.TypeDirectory, Mode: 0o700}
	withKeys := func(layers []fleet.NodeFile) (fleet.NodeFile, error) {
		existing, err := root.Preview(layers, k.file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fleet.NodeFile{}, fmt.Errorf("read %s: %w", k.file, err)
		}
		return fleet.NodeFile{Path: k.file, Content: mergeAuthorizedKeys(existing, keys), Mode: 0o600}, nil
	}
	own, err := withKeys(nil)
	if err != nil {
		return rootKeys{}, err
	}
	home := fleet.NodeFile{Path: path.Dir(dir.Path), Type: fleet.TypeDirectory, Mode: 0o700, Implicit: true}
	k.own = []fleet.NodeFile{home, dir, own}
	for _, f := range slices.Concat(files.Shadowed, files.Files) {
		switch {
		case f.Path == dir.Path && f.Type == fleet.TypeDirectory:
			private := f
			private.Mode, private.Owner, private.Group = dir.Mode, "", ""
			k.booted = append(k.booted, keyFile{f, private})
		case f.Path == k.file:
			merged, err := withKeys(append(slices.Clone(files.Files), f))
			if err != nil {
				return rootKeys{}, err
			}
			merged.Xattrs = f.Xattrs
			k.booted = append(k.booted, keyFile{f, merged})
		}
	}
	return k, nil
}

// addTo returns files with the keys added to those that the node booted with.
func (k rootKeys) addTo(files fleet.NodeFiles) fleet.NodeFiles {
	for _, list := range []*[]fleet.NodeFile{&files.Files, &files.Shadowed} {
		*list = slices.Clone(*list)
		for i, f := range *list {
			for _, b := range k.booted {
				if reconcile.Same(f, b.original) {
					b.withKeys.Overlay, b.withKeys.Runtime = f.Overlay, f.Runtime
					(*list)[i] = b.withKeys
				}
			}
		}
	}
	return files
}

// mergeAuthorizedKeys appends the keys that are missing in an authorized_keys file.
func mergeAuthorizedKeys(existing []byte, keys []string) []byte {
	has := map[string]bool{}
	for line := range strings.Lines(string(existing)) {
		has[strings.TrimSpace(line)] = true
	}
	out := bytes.Clone(existing)
	if len(out) > 0 && out[len(out)-1] != '\n' {
		out = append(out, '\n')
	}
	for _, k := range keys {
		k = strings.TrimSpace(k)
		if k != "" && !has[k] {
			has[k] = true
			out = append(append(out, k...), '\n')
		}
	}
	return out
}

// rootHome returns root's home directory in a passwd(5) file, or "/root".
func rootHome(passwd []byte) string {
	for line := range strings.Lines(string(passwd)) {
		f := strings.Split(strings.TrimRight(line, "\n"), ":")
		if len(f) == 7 && f[0] == "root" && strings.HasPrefix(f[5], "/") && len(f[5]) > 1 {
			return f[5]
		}
	}
	return "/root"
}
