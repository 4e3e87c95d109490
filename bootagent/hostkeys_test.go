package bootagent

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/pem"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
)

// A hostKeyCase is a node with SSH host keys in its image.
type hostKeyCase struct {
	image, overlay map[string]string // as tree takes them
	want           map[string]string // by path: "absent", "kept", or "new" and the algorithm
	served         []string          // the algorithms that sshd then offers, sorted
}

const (
	rsaPath     = "/etc/ssh/ssh_host_rsa_key"
	ed25519Path = "/etc/ssh/ssh_host_ed25519_key"
	sshdConfig  = "/etc/ssh/sshd_config"
)

// makeHostKey returns a private key of a type, and its file .pub.
func makeHostKey(t *testing.T, kind string) (private, public string) {
	t.Helper()
	var key crypto.Signer
	var err error
	switch kind {
	case "rsa":
		key, err = rsa.GenerateKey(rand.Reader, 1024)
	case "ecdsa":
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	default:
		_, key, err = ed25519.GenerateKey(nil)
	}
	block, blockErr := ssh.MarshalPrivateKey(key, "")
	signer, signerErr := ssh.NewSignerFromKey(key)
	if err := errors.Join(err, blockErr, signerErr); err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(block)), string(ssh.MarshalAuthorizedKey(signer.PublicKey()))
}

func hostKeyCases(t *testing.T) map[string]hostKeyCase {
	type files = map[string]string
	const ed, ec = ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256
	rsaKey, rsaPublic := makeHostKey(t, "rsa")
	edKey, edPublic := makeHostKey(t, "ed25519")
	ecKey, _ := makeHostKey(t, "ecdsa")
	nodeKey, _ := makeHostKey(t, "ed25519")
	siteKey, _ := makeHostKey(t, "rsa")
	ofNode := files{ed25519Path: nodeKey}
	return map[string]hostKeyCase{
		"Debian as it is installed": {
			image: files{
				sshdConfig: "#HostKey " + rsaPath, rsaPath: rsaKey, rsaPath + ".pub": rsaPublic, ed25519Path: edKey,
				ed25519Path + ".pub": edPublic, "/etc/ssh/ssh_host_dsa_key": "-----BEGIN DSA PRIVATE KEY-----\n",
			},
			overlay: ofNode,
			want: files{
				rsaPath: "absent", ed25519Path: "kept", ed25519Path + ".pub": "absent", "/etc/ssh/ssh_host_dsa_key": "absent",
			},
			served: []string{ed},
		},
		"without the overlay of host keys": {
			image:  files{sshdConfig: "", ed25519Path: edKey, ed25519Path + ".pub": edPublic},
			want:   files{ed25519Path: "new " + ed},
			served: []string{ed},
		},
		"keys that the import has left out": {
			image: files{
				sshdConfig: "", rsaPath + ".pub": rsaPublic, ed25519Path + ".pub": edPublic,
			},
			want:   files{ed25519Path: "new " + ed, rsaPath: "new " + ssh.KeyAlgoRSA, rsaPath + ".pub": "absent"},
			served: []string{ed, ssh.KeyAlgoRSA},
		},
		"a named key that the import has left out": {
			image:   files{sshdConfig: "HostKey /srv/a", "/srv/a.pub": "", rsaPath + ".pub": rsaPublic},
			overlay: ofNode,
			want:    files{"/srv/a": "new " + ed, rsaPath: "absent"},
			served:  []string{ed},
		},
		"a key of the site": {
			image:   files{sshdConfig: "", rsaPath: rsaKey, rsaPath + ".pub": rsaPublic},
			overlay: files{rsaPath: siteKey},
			want:    files{rsaPath: "kept"},
			served:  []string{ssh.KeyAlgoRSA},
		},
		"only RSA is allowed": {
			image:   files{sshdConfig: "HostKeyAlgorithms rsa-sha2-512", rsaPath: rsaKey},
			overlay: ofNode,
			want:    files{rsaPath: "new " + ssh.KeyAlgoRSA},
			served:  []string{ssh.KeyAlgoRSA},
		},
		"other paths in drop-ins": {
			image: files{
				sshdConfig: "Include d/*.conf", "/etc/ssh/d/a.conf": `hostkey="/srv/a key"`, "/srv/a key": ecKey,
				"/srv/b": edKey, "/srv/unnamed": edKey,
			},
			overlay: files{ed25519Path: nodeKey, "/etc/ssh/d/b.conf": "HostKey /srv/b"},
			want:    files{"/srv/a key": "new " + ec, "/srv/b": "new " + ed, "/srv/unnamed": "kept"},
			served:  []string{ec, ed},
		},
		"links": {
			image: files{
				sshdConfig: "", rsaPath: "->/srv/rsa", "/srv/rsa": rsaKey, "/srv/ed": edKey,
				"/etc/ssh/ssh_host_ecdsa_key": "->/srv/on-a-disk",
			},
			overlay: files{ed25519Path: "->../../srv/ed", "/etc/ssh/ssh_host_ecdsa_key": ecKey},
			want:    files{rsaPath: "absent", ed25519Path: "absent"},
			served:  []string{ec},
		},
		"arguments of the service": {
			image: files{
				sshdConfig: "", "/etc/default/ssh": `SSHD_OPTS="-h /srv/a -oHostKey=/srv/b"`, "/srv/a": ecKey, "/srv/b": edKey,
			},
			overlay: ofNode,
			want:    files{"/srv/a": "new " + ec, "/srv/b": "new " + ed},
			served:  []string{ed},
		},
	}
}

// overlayFiles returns the files of an overlay, which are given as tree takes them.
func overlayFiles(texts map[string]string) (files []fleet.NodeFile) {
	for name, text := range texts {
		f := fleet.NodeFile{Path: name, Overlay: "site", Content: []byte(text), Mode: 0o600}
		if target, ok := strings.CutPrefix(text, "->"); ok {
			f = fleet.NodeFile{Path: name, Overlay: "site", Type: fleet.TypeLink, Target: target}
		}
		files = append(files, f)
	}
	return files
}

// rootOver returns a root in dir with an image.
func rootOver(t *testing.T, dir string, image map[string]string) *reconcile.Root {
	t.Helper()
	root, err := reconcile.Open(reconcile.Config{Root: dir, Image: tree(t, image), Upper: dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(root.Close)
	return root
}

func TestNoHostKeyOfTheImageIsLeft(t *testing.T) {
	cases := hostKeyCases(t)
	const first, second = "/etc/dropbear/dropbear_ecdsa_host_key", "/etc/dropbear/dropbear_rsa_host_key"
	cases["Dropbear"] = hostKeyCase{
		image: map[string]string{first: "\x00\x00\x00\x13ecdsa-sha2-nistp256", second: "\x00\x00\x00\x07ssh-rsa"},
		want:  map[string]string{first: "new for Dropbear", second: "absent"},
	}
	for name, c := range cases {
		root, files := rootOver(t, t.TempDir(), c.image), overlayFiles(c.overlay)
		own, err := replaceHostKeys(root, files)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for file, want := range c.want {
			before, _ := root.View(files).Read(file)
			after, err := root.View(slices.Concat(own, files)).Read(file)
			got := "new for Dropbear"
			if key, keyErr := ssh.ParsePrivateKey(after); errors.Is(err, fs.ErrNotExist) {
				got = "absent"
			} else if bytes.Equal(before, after) {
				got = "kept"
			} else if keyErr == nil {
				got = "new " + key.PublicKey().Type()
			}
			if got != want {
				t.Errorf("%s: %s is %s, want %s", name, file, got, want)
			}
		}
	}
}
