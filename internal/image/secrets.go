package image

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A siteSecret is a kind of file that the recipes of other boot systems copy into images, and that nodes need.
type siteSecret struct {
	files   []string
	content string // an expression that the file matches if it has a secret; "" matches all
	overlay string // the shipped overlay that gives it to nodes; "" if the site needs its own
}

func siteSecrets(tree *rootfs.Tree) []siteSecret {
	return []siteSecret{
		{files: []string{"etc/munge/munge.key"}, overlay: "munge"},
		// xCAT's packimage sets root's password, and OpenHPC copies the file of the head node.
		{files: []string{"etc/shadow"}, content: `(?m)^[^:]+:!*\$\w+\$`, overlay: "syncuser"},
		{files: []string{"etc/shadow-"}, content: `(?m)^[^:]+:!*\$\w+\$`},
		{files: []string{"root/.ssh/*", "home/*/.ssh/*", "root/.xcat/*"}, content: `PRIVATE KEY-----`},
		{files: []string{"etc/sssd/sssd.conf", "etc/sssd/conf.d/*"}, content: `(?m)^\s*ldap_default_authtok\s*=`},
		{files: []string{"etc/nslcd.conf"}, content: `(?m)^bindpw\s`},
		{files: []string{"etc/slurm/slurmdbd.conf"}, content: `(?mi)^\s*StoragePass\s*=`},
		{files: []string{
			"etc/krb5.keytab", "etc/slurm/*.key", "etc/beegfs/conn*auth*", "etc/ceph/*keyring", "etc/xcat/cfgloc",
			"etc/xcat/hostkeys/*_key", "etc/xcat/ca/private/*", "etc/pki/entitlement/*-key.pem",
			"var/spool/jwt_hs256.key", "var/*/slurm*/jwt_hs256.key", "var/*/slurm*/*/jwt_hs256.key",
		}},
		{files: []string{"root/.netrc", "home/*/.netrc"}, content: `\bpassword\s`},
		{files: append(hostKeyFiles(tree),
			"etc/ssh/*", "etc/ssh/*/*", "etc/pki/tls/private/*", "etc/ssl/private/*", "xcatpost/*", "xcatpost/*/*",
		), content: `(?m)^-----BEGIN [A-Z ]*PRIVATE KEY-----`},
	}
}

var hostKeySetting = regexp.MustCompile(`(?mi)^\s*HostKey[\s="]+/([^\s"]+)`)

// hostKeyFiles returns the files that the configuration of sshd names as host keys.
func hostKeyFiles(tree *rootfs.Tree) (names []string) {
	for _, config := range append(tree.Glob("etc/ssh/sshd_config.d/*"), "etc/ssh/sshd_config") {
		text, _ := tree.Read(config, 1<<20) // an image need not have sshd
		for _, setting := range hostKeySetting.FindAllSubmatch(text, -1) {
			names = append(names, string(setting[1]))
		}
	}
	return names
}

// notASiteSecret matches the usual host keys, which have a warning of their own, and the key that Debian's package
// ssl-cert makes for a certificate that nobody trusts.
var notASiteSecret = regexp.MustCompile(`^etc/(ssh/ssh_host_.*_key|ssl/private/ssl-cert-snakeoil\.key)$`)

// siteSecretWarnings names the files of siteSecrets that a tree has, and how nodes get them instead.
func siteSecretWarnings(tree *rootfs.Tree) (warnings []string) {
	named := map[string]bool{}
	for _, s := range siteSecrets(tree) {
		hasSecret := regexp.MustCompile(s.content)
		for _, pattern := range s.files {
			for _, name := range tree.Glob(pattern) {
				if named[name] || notASiteSecret.MatchString(name) {
					continue
				}
				if content, _ := tree.Read(name, 16<<20); !hasSecret.Match(content) { // a directory has none
					continue
				}
				named[name] = true
				how := "an overlay that includes it"
				if s.overlay != "" {
					how = "the overlay " + s.overlay
				}
				warnings = append(warnings, fmt.Sprintf("%s is a secret that every node can read: remove it from the "+
					"image and import again; if nodes need it, give them %s, and run: samara secret set %s FILE",
					"/"+name, how, phrase.ShellPath("/"+name)))
			}
		}
	}
	return warnings
}

// Preview returns the warnings that an import would give about the files of a tree, which was read from a directory.
// The error says why an import would refuse it. There may be warnings with it.
func Preview(ctx context.Context, tree *rootfs.Tree, dir string) ([]string, error) {
	c := packedImage{fsys: treeFS{tree, dir}, tree: tree}
	if err := tree.CheckBoot(c.readText(ctx)); err != nil {
		return nil, err
	}
	warnings, err := c.warnings(ctx)
	if err != nil {
		return nil, err
	}
	found, left, err := c.kernels(ctx)
	if err != nil {
		return nil, err
	}
	for _, k := range found {
		if err = c.checkDrivers(ctx, k); err == nil {
			return warnings, nil
		}
		left = append(left, err)
	}
	return warnings, left[0] // CheckBoot has found a kernel
}

// A treeFS has the files of a directory that a tree has. It follows links within the tree.
type treeFS struct {
	tree *rootfs.Tree
	dir  string
}

// Open implements fs.FS.
func (t treeFS) Open(name string) (fs.File, error) {
	resolved, f := t.tree.Resolve(name)
	if f == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return os.Open(filepath.Join(t.dir, resolved))
}
