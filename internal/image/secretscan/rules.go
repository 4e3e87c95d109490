package secretscan

import (
	"cmp"
	"fmt"
	"path"
	"regexp"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A rule describes one kind of secret. Without part, the whole file is the secret.
type rule struct {
	files []string
	has   *regexp.Regexp // the file matches it if it is a secret; nil matches all that are not empty

	part        *regexp.Regexp // matches each secret in a file that must stay; its last group is the secret itself
	replacement string         // of each part, as in regexp.Regexp.ReplaceAll

	overlay string // the shipped overlay that gives it to nodes; "" if the site needs its own
	unused  bool   // nodes never use it, so an import leaves it out without a question
}

const (
	hostKeys  = "etc/ssh/ssh_host_*key"
	histories = "root/.*history"
)

var (
	privateKey   = regexp.MustCompile(`(?m)^-----BEGIN [A-Z ]*PRIVATE KEY-----`)
	passwordHash = regexp.MustCompile(`(?m)^([^:\n]+:)!*(\$\w+\$[^:\n]*)`)
	oldPasswords = regexp.MustCompile(`(?m)^(?:[^:\n]*:){3}(.*\$\w+\$.*)\n?`)

	// copySuffix matches what people, editors and package managers append to the name of a copy. Packages install
	// examples and public keys beside secrets, so not every suffix counts.
	copySuffix = regexp.MustCompile(
		`(?i)([._-](bak|bk|backup|old|orig|sav|prev|copy|new|tmp|rpmsave|rpmorig|dpkg-old|ucf-old|\d)\w*|[~-])+$`)

	// selfSigned matches the keys that the packages ssl-cert of Debian and postfix of Enterprise Linux make for a
	// certificate that nobody trusts.
	selfSigned = regexp.MustCompile(`^etc/(ssl/private/ssl-cert-snakeoil|pki/tls/private/postfix)\.key$`)
)

// line returns the expression for a line that begins with a setting and has a value.
func line(setting string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ \t]*` + setting + `[ \t"']*[^\s"'].*\n?`)
}

// rules returns all rules. The first one that finds a secret in a file counts.
func (s *scanner) rules() []rule {
	sshd := s.named(`(?mi)^\s*HostKey[\s="]+(/[^\s"]+)`, "etc/ssh/sshd_config", "etc/ssh/sshd_config.d/*")
	dkms := s.named(`(?m)^\s*mok_signing_key=["']?(/[^\s"']+)`,
		"etc/dkms/framework.conf", "etc/dkms/framework.conf.d/*.conf")
	return []rule{
		{files: []string{hostKeys, histories}, unused: true},
		{files: sshd, has: privateKey, unused: true},
		{files: []string{"etc/munge/munge.key"}, overlay: "the overlay munge"},
		// xCAT's packimage sets root's password, and OpenHPC copies the file of the head node. A star matches no
		// password, whereas an exclamation mark can also make sshd refuse keys.
		{files: []string{"etc/shadow"}, part: passwordHash, replacement: "${1}*", overlay: "the overlay syncuser"},
		{part: passwordHash, replacement: "${1}*", files: []string{
			"etc/passwd", "etc/group", "etc/gshadow", "var/backups/shadow.bak", "var/backups/gshadow.bak",
		}},
		{files: []string{"etc/security/opasswd"}, part: oldPasswords},
		{files: []string{"etc/sssd/sssd.conf", "etc/sssd/conf.d/*"}, part: line(`ldap_default_authtok[ \t]*=`)},
		{files: []string{"etc/nslcd.conf"}, part: line(`bindpw[ \t]`)},
		{files: []string{"etc/slurm/slurmdbd.conf"}, part: line(`(?i:StoragePass)[ \t]*=`)},
		{files: []string{"root/.netrc", "home/*/.netrc"}, has: regexp.MustCompile(`\bpassword\s`)},
		{files: []string{
			"etc/krb5.keytab", "etc/slurm/*.key", "etc/beegfs/conn*auth*", "etc/ceph/*keyring", "etc/xcat/cfgloc",
			"etc/xcat/hostkeys/*_key", "etc/xcat/ca/private/*", "etc/pki/entitlement/*-key.pem",
			"var/spool/jwt_hs256.key", "var/*/slurm*/jwt_hs256.key", "var/*/slurm*/*/jwt_hs256.key",
		}},
		{has: privateKey, files: []string{
			"root/.ssh/*", "home/*/.ssh/*", "root/.xcat/*", "etc/ssh/*", "etc/ssh/*/*", "etc/pki/tls/private/*",
			"etc/ssl/private/*", "xcatpost/*", "xcatpost/*/*",
		}},
		// A machine gets these when it joins Kubernetes.
		{files: []string{
			"etc/kubernetes/admin.conf", "etc/kubernetes/*kubelet.conf", "etc/kubernetes/pki/*.key",
			"var/lib/kubelet/pki/*.pem", "var/lib/kubelet/pki/*.key",
			"etc/rancher/node/password", "etc/rancher/token", "var/lib/rancher/*/agent/*.key",
		}},
		{part: line(`(?:token:|K3S_TOKEN=|RKE2_TOKEN=)`), files: []string{
			"etc/rancher/*/config.yaml", "etc/rancher/*/config.yaml.d/*", "etc/systemd/system/*-agent.service.env",
		}},
		// These sign kernel modules: for DKMS, akmods, NVIDIA's installer and the kernel's own build.
		{files: append(dkms,
			"var/lib/dkms/mok.key", "var/lib/shim-signed/mok/MOK.priv", "etc/pki/akmods/private/*",
			"usr/share/nvidia/nvidia-modsign-key-*.key", "usr/src/*/certs/signing_key.pem",
			"usr/src/kernels/*/certs/signing_key.pem",
		)},
	}
}

// secretsIn returns the secrets in the content of one of the rule's files.
func (r rule) secretsIn(content []byte) (secrets [][]byte) {
	if r.part != nil {
		for _, match := range r.part.FindAllSubmatch(content, -1) {
			secrets = append(secrets, match[len(match)-1])
		}
	} else if len(content) > 0 && (r.has == nil || r.has.Match(content)) {
		secrets = append(secrets, content)
	}
	return secrets
}

// IsUnused reports whether a name is enough to tell that its file is a secret which nodes never use.
func IsUnused(name string) bool {
	isKey, _ := path.Match(hostKeys, name)
	isHistory, _ := path.Match(histories, name)
	return isKey || isHistory
}

// Remove removes from a tree the secrets that nodes never use, or all of them. It returns a note for each file.
func Remove(t *rootfs.Tree, all bool) (notes []string, err error) {
	found, err := InTree(t)
	if err != nil {
		return nil, err
	}
	for i, s := range found {
		if i > 0 && found[i-1].Path == s.Path || !all && !s.rule.unused {
			continue
		}
		if err := s.remove(t); err != nil {
			return nil, err
		}
		notes = append(notes, s.note())
	}
	return notes, nil
}

// remove removes s, and the other secrets of its file. It changes the inode, which may have further names.
func (s Secret) remove(t *rootfs.Tree) error {
	resolved, f := t.Resolve(s.Path)
	var rest []byte
	switch {
	case f == nil: // it was removed under another name
		t.Remove(s.Path)
		return nil
	case s.rule.part != nil:
		content, err := t.Read(s.Path, f.Size)
		if err != nil {
			return err
		}
		rest = s.rule.part.ReplaceAll(content, []byte(s.rule.replacement))
	default:
		t.Remove(s.Path)
		t.Remove(resolved)
	}
	f.Size, f.Content = int64(len(rest)), rootfs.FileOf(rest).Content
	// The agent makes a new host key where it finds the public half of one.
	if isHistory, _ := path.Match("/"+histories, s.Path); s.rule.unused && !isHistory && !t.Has(s.Path+".pub") {
		return t.Add(s.Path[1:]+".pub", rootfs.FileOf(nil))
	}
	return nil
}

// note says that s was removed, and how nodes get it instead.
func (s Secret) note() string {
	if s.rule.unused {
		return UnusedNote(s.Path)
	}
	return fmt.Sprintf("removed the secret in %s; if nodes need it, give them %s, and run: samara secret set %s FILE",
		s.Path, cmp.Or(s.rule.overlay, "an overlay that includes it"), phrase.ShellPath(s.Path))
}

// UnusedNote says that a file which nodes never use is left out.
func UnusedNote(name string) string {
	return name + " is left out: nodes do not use it, and it may be secret"
}
