package rootfs

import (
	"archive/tar"
	"fmt"
	"path"
	"slices"
	"strings"
)

// FlattenOSTree gives an image of bootc or rpm-ostree the layout of an ordinary root filesystem, and returns what it
// has changed. On their own machines, ostree does the like when it deploys the image (ostree's
// docs/adapting-existing.md). Other trees stay as they are.
func (t *Tree) FlattenOSTree() (changes []string, err error) {
	if !t.isOSTree() {
		return nil, nil
	}
	if t.Lookup("sysroot/ostree") != nil { // it also keeps the files that later layers have replaced
		t.Remove("sysroot/ostree")
		changes = append(changes, "/sysroot/ostree is left out")
	}
	if defaults := t.Lookup("usr/etc"); defaults != nil && len(t.List("etc")) == 0 {
		t.Remove("usr/etc")
		t.root.set("etc", defaults)
		changes = append(changes, "/usr/etc becomes /etc")
	}
	for _, database := range [...]string{"passwd", "group"} {
		added, err := t.mergeAccounts(database)
		if err != nil {
			return nil, err
		}
		if added {
			changes = append(changes, fmt.Sprintf("/etc/%s gets the entries of /usr/lib/%[1]s", database))
		}
	}
	for _, name := range [...]string{"home", "mnt", "opt", "root", "srv", "tmp", "usr/local"} {
		target, err := t.createTarget(name)
		if err != nil {
			return nil, err
		}
		if target != "" {
			changes = append(changes, "/"+target+" is created")
		}
	}
	return changes, nil
}

// isOSTree reports whether the tree is made to be deployed. Newer images have no link /ostree.
func (t *Tree) isOSTree() bool {
	link := t.Lookup("ostree")
	return link != nil && link.Type == tar.TypeSymlink ||
		t.Lookup("sysroot") != nil && (t.Lookup("usr/lib/ostree") != nil || t.Lookup("usr/lib/bootc") != nil)
}

// mergeAccounts appends to /etc/passwd or /etc/group the system's entries, which nss-altfiles keeps in /usr/lib.
// The overlay syncuser compares the users of a site only with those in /etc.
func (t *Tree) mergeAccounts(database string) (added bool, err error) {
	name, f := t.Resolve("etc/" + database)
	if f == nil || t.Lookup("usr/lib/"+database) == nil {
		return false, nil
	}
	const most = 16 << 20
	own, err := t.Read(name, most)
	if err != nil {
		return false, err
	}
	system, err := t.Read("usr/lib/"+database, most)
	if err != nil {
		return false, err
	}
	text := strings.TrimSuffix(string(own), "\n") + "\n"
	for line := range strings.Lines(string(system)) {
		if entry, _, ok := strings.Cut(line, ":"); ok && !strings.Contains("\n"+text, "\n"+entry+":") {
			text, added = text+strings.TrimSuffix(line, "\n")+"\n", true
		}
	}
	if !added {
		return false, nil
	}
	merged := *f // other names of the file keep their contents
	merged.Size, merged.Content = int64(len(text)), Section{From: strings.NewReader(text)}
	return true, t.Add(name, &merged)
}

// createTarget creates the directory that a dangling link such as /root -> var/roothome needs, and returns its name.
// systemd-tmpfiles would do so only after the agent has written a node's files.
func (t *Tree) createTarget(name string) (string, error) {
	link := t.Lookup(name)
	if t.Has(name) || link == nil {
		return "", nil
	}
	target := path.Join("/", path.Dir(name), link.Link)
	if path.IsAbs(link.Link) {
		target = path.Clean(link.Link)
	}
	dir := &File{Type: tar.TypeDir, Mode: 0o755, Time: link.Time}
	switch name {
	case "root":
		dir.Mode = 0o700
	case "tmp":
		dir.Mode = 0o1777
	}
	return target[1:], t.Add(target[1:], dir)
}

// checkOSTreeStore returns an error if the tree is the disk of an ostree system or a repository, which hold root
// filesystems.
func (t *Tree) checkOSTreeStore() error {
	if found := t.Glob("ostree/deploy/*/deploy/*/usr"); found != nil {
		return fmt.Errorf("this is the disk of an ostree system: import its container image, or the deployment "+
			"in its directory %s", path.Dir(found[0]))
	}
	for _, dir := range [...]string{"", "repo"} {
		if names := t.List(dir); slices.Contains(names, "objects") && slices.Contains(names, "refs") {
			return fmt.Errorf("this is an ostree repository: unpack it if it is a tar (tar -xf FILE -C DIR), "+
				"run ostree checkout --repo=%s REF ROOT, and import ROOT", path.Join("DIR", dir))
		}
	}
	return nil
}
