package bootagent

// Anybody on the boot network can download an image, and with it the SSH host keys that its packages have made. This
// file keeps SSH servers from using those keys. The agent's files lie below the overlays, so a key of an overlay stays.

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/pem"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
)

// The keys that sshd and Dropbear load by default.
const (
	sshdKeys     = "/etc/ssh/ssh_host_*key"
	dropbearKeys = "/etc/dropbear/*_host_key"
)

// sshSettingFiles are the files that can name other keys: in sshd_config(5), or in the arguments of a server.
var sshSettingFiles = []string{
	"/etc/ssh/sshd_config", "/usr/etc/ssh/sshd_config", "/etc/default/ssh", "/etc/default/dropbear",
	"/etc/sysconfig/ssh", "/etc/sysconfig/sshd", "/etc/sysconfig/dropbear",
	"/etc/systemd/system/ssh*.service", "/etc/systemd/system/ssh*.service.d/*.conf",
	"/etc/systemd/system/dropbear*.service", "/etc/systemd/system/dropbear*.service.d/*.conf",
}

// These expressions may match too much, since only files that hold a private key are touched.
var (
	sshComment   = regexp.MustCompile(`(?m)^[ \t]*#.*`)
	sshInclude   = regexp.MustCompile(`(?m)(?:^[ \t]*(?i:include)[ \t=]+|[ \t"']-f[ \t]*)(.*)`)
	sshKeyName   = regexp.MustCompile(`(?:(?i:hostkey)[ \t=]+|[ \t"'=]-[hr][ \t]*|KEY=)(?:"([^"\n]+)"|'?([^\s"']+))`)
	sshKeyLimits = regexp.MustCompile(`(?i)hostkeyalgorithms`)
)

// sshSettings returns the text of sshSettingFiles and of the files that they include, without comments.
func sshSettings(root reconcile.View) string {
	var all strings.Builder
	patterns := slices.Clone(sshSettingFiles)
	for i := 0; i < len(patterns); i++ {
		for _, name := range root.Glob(patterns[i]) {
			content, _ := root.Read(name) // no server can read it either
			text := sshComment.ReplaceAllString(string(content), "")
			all.WriteString(text + "\n")
			for _, m := range sshInclude.FindAllStringSubmatch(text, -1) {
				for _, word := range strings.Fields(m[1]) {
					if word = strings.Trim(word, `"'`); !path.IsAbs(word) {
						word = "/etc/ssh/" + word
					}
					patterns = orderedset.Add(patterns, word)
				}
			}
		}
	}
	return all.String()
}

// replaceHostKeys returns the files that hide the host keys of the image. A server that would not start without one of
// them, or would lack a type that its settings may ask for, gets a new key in its place.
func replaceHostKeys(r *reconcile.Root, files []fleet.NodeFile) (own []fleet.NodeFile, err error) {
	root, image := r.View(files), r.View(nil)
	settings := sshSettings(root)
	var named []string
	for _, m := range sshKeyName.FindAllStringSubmatch(settings, -1) {
		named = append(named, path.Join("/", m[1]+m[2]))
	}
	hasDefaultKey := slices.ContainsFunc(root.Glob(sshdKeys), root.Overlaid) && !sshKeyLimits.MatchString(settings)
	hasDropbearKey := slices.ContainsFunc(root.Glob(dropbearKeys), root.Overlaid)
	seen := map[string]bool{}
	names := slices.Concat(named, root.Glob(sshdKeys), root.Glob(dropbearKeys))
	for _, public := range image.Glob(sshdKeys + ".pub") {
		names = append(names, strings.TrimSuffix(public, ".pub"))
	}
	for _, name := range names {
		at := root.Resolve(name)
		old, _ := image.Read(at) // what cannot be read is no key
		isSSHD := bytes.Contains(old, []byte("PRIVATE KEY-----"))
		if public, err := image.Read(name + ".pub"); err == nil && len(old) == 0 { // the import has left the key out
			old, isSSHD = public, true
		}
		if seen[at] || !isSSHD && !dropbearFormat.Match(old) {
			continue
		}
		seen[at] = true
		var key []byte
		switch {
		case root.Overlaid(at):
		case isSSHD && (!hasDefaultKey || slices.Contains(named, name)):
			key, err = newSSHDKey(root, old)
		case !isSSHD && !hasDropbearKey: // it refuses a second key of one type
			key, hasDropbearKey = newDropbearKey(), true
		}
		if err != nil {
			return nil, err
		}
		f := fleet.NodeFile{Path: at, Type: fleet.TypeAbsent}
		if key != nil {
			f = fleet.NodeFile{Path: at, Content: key, Mode: 0o600}
		}
		// sshd refuses a key whose file .pub has another one.
		own = append(own, f, fleet.NodeFile{Path: root.Resolve(name + ".pub"), Type: fleet.TypeAbsent})
	}
	return own, nil
}

// newSSHDKey returns a key of the type of old, which is private or public, or else of the type ed25519. It takes that
// of an overlay if there is one, since clients know it after a reboot, too.
func newSSHDKey(root reconcile.View, old []byte) (_ []byte, err error) {
	kind := "ed25519"
	if signer, err := ssh.ParsePrivateKey(old); err == nil {
		old = ssh.MarshalAuthorizedKey(signer.PublicKey())
	}
	if public, _, _, _, err := ssh.ParseAuthorizedKey(old); err == nil {
		kinds := map[string]string{"ssh-rsa": "rsa", "ecdsa": "ecdsa"}
		algorithm, _, _ := strings.Cut(public.Type(), "-sha2-")
		kind = cmp.Or(kinds[algorithm], kind)
	}
	if name := "/etc/ssh/ssh_host_" + kind + "_key"; root.Overlaid(name) {
		return root.Read(name)
	}
	var key crypto.PrivateKey
	switch kind {
	case "rsa":
		key, err = rsa.GenerateKey(rand.Reader, 3072) // the size that ssh-keygen chooses
	case "ecdsa":
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	default:
		_, key, err = ed25519.GenerateKey(nil)
	}
	if err != nil {
		return nil, err
	}
	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(block), nil
}

// dropbearFormat matches a key of Dropbear, which begins with the length and the name of its algorithm.
var dropbearFormat = regexp.MustCompile(`^\x00\x00\x00(?s:.)(ssh|ecdsa)-`)

// newDropbearKey returns a key of the type ed25519, which Dropbear loads from a file of any name.
func newDropbearKey() []byte {
	seed := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(seed) // it never fails
	return ssh.Marshal(struct {
		Algorithm string
		Key       []byte
	}{ssh.KeyAlgoED25519, ed25519.NewKeyFromSeed(seed)})
}
