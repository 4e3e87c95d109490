package overlay

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// hostKeyTypes are the types of SSH host keys that each node has, the preferred one first.
var hostKeyTypes = []string{"ed25519", "ecdsa"}

// A node's SSH host keys are derived from a secret of the cluster and the node's name. So a node has the same ones after every boot and on
// every board, and a boot waits for no write to the state.

// hostKey returns the private key of a node.
func hostKey(seed []byte, node, kind string) (crypto.Signer, error) {
	if len(seed) == 0 {
		return nil, fmt.Errorf("this cluster has no secret for host keys")
	}
	derive := func(attempt int) ([]byte, error) {
		return hkdf.Key(sha256.New, seed, nil, fmt.Sprintf("host key %s %s %d", kind, node, attempt), 32)
	}
	switch kind {
	case "ed25519":
		b, err := derive(0)
		if err != nil {
			return nil, err
		}
		return ed25519.NewKeyFromSeed(b), nil
	case "ecdsa":
		for attempt := 0; ; attempt++ {
			b, err := derive(attempt)
			if err != nil {
				return nil, err
			}
			if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), b); err == nil { // fails if b is 0 or not below the order of the curve
				return key, nil
			}
		}
	}
	return nil, fmt.Errorf("host key of type %q: want %s", kind, strings.Join(hostKeyTypes, " or "))
}

// keyOwner returns the node whose host keys a template gets. To derive them takes half the time of a check, and
// whether it fails does not depend on the name. So in a check, the templates that come with Samara get one set of keys.
func (c *renderContext) keyOwner() string {
	c.reads(inSecrets)
	if c.reads(inChecking); c.checking && c.shipped {
		return "checked"
	}
	return c.reads(inName).id
}

func (c *renderContext) sshHostKey(kind string) (string, error) {
	node := c.keyOwner()
	key, err := hostKey(c.site.HostKeySeed, node, kind)
	if err != nil {
		return "", err
	}
	if key, ok := key.(*ecdsa.PrivateKey); ok {
		b, err := x509.MarshalECPrivateKey(key)
		return string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: b})), err
	}
	return string(marshalEd25519(key.(ed25519.PrivateKey), node)), nil
}

// HostFiles returns the lines for all nodes of a site in /etc/hosts, and for the nodes keysOf in ssh_known_hosts. It
// calls progress with the number of those that are done, and that of all. formerNames has the names with which
// renamed nodes have booted: they have the keys of those until they boot again.
func HostFiles(
	ctx context.Context, s *Site, keysOf []string, formerNames map[string]string, progress func(done, total int),
) (hosts, known string, err error) {
	s.init()
	var names, keys strings.Builder
	for _, line := range s.hostNames(0) {
		names.WriteString(line + "\n")
	}
	for done, node := range keysOf {
		if err := ctx.Err(); err != nil {
			return "", "", err
		}
		progress(done, len(keysOf))
		resolved, exists := s.resolve(node)
		if !exists {
			continue
		}
		n := newNode(s.State, resolved)
		who := []string{n.id}
		for _, name := range sortedKeys(n.NetDevs) {
			d := n.NetDevs[name]
			for _, ip := range [...]net.IP{d.Ipaddr, d.Ipaddr6} {
				network := s.networkOf(ip)
				if network.Name != "" {
					who = append(who, ip.String())
				}
				if network.Domain != "" && d.primary {
					who = orderedset.Add(who, n.id+"."+network.Domain)
				}
			}
		}
		owners := []string{n.id}
		if former, ok := formerNames[n.id]; ok {
			owners = append(owners, former)
		}
		for _, owner := range owners {
			for _, kind := range hostKeyTypes {
				line, err := hostPublicKey(s.HostKeySeed, owner, kind)
				if err != nil {
					return "", "", err
				}
				keys.WriteString(strings.Join(who, ",") + " " + line + "\n")
			}
		}
	}
	return names.String(), keys.String(), nil
}

func hostPublicKey(seed []byte, node, kind string) (string, error) {
	key, err := hostKey(seed, node, kind)
	if err != nil {
		return "", err
	}
	public, err := ssh.NewPublicKey(key.Public())
	if err != nil {
		return "", err
	}
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public))), nil
}

func (c *renderContext) sshHostPublicKey(kind string) (string, error) {
	node := c.keyOwner()
	line, err := hostPublicKey(c.site.HostKeySeed, node, kind)
	return line + " root@" + node, err
}

// marshalEd25519 returns a key as sshd reads it (OpenSSH, PROTOCOL.key). ssh.MarshalPrivateKey adds random bytes.
func marshalEd25519(key ed25519.PrivateKey, comment string) []byte {
	public := ssh.Marshal(struct{ Type, Key string }{ssh.KeyAlgoED25519, string(key.Public().(ed25519.PublicKey))})
	private := ssh.Marshal(struct {
		Check1, Check2 uint32
		Type           string
		Public         []byte
		Private        []byte
		Comment        string
	}{0, 0, ssh.KeyAlgoED25519, key.Public().(ed25519.PublicKey), key, comment})
	for i := byte(1); len(private)%8 != 0; i++ {
		private = append(private, i)
	}
	b := append([]byte("openssh-key-v1\x00"), ssh.Marshal(struct {
		Cipher, KDF, Options string
		Keys                 uint32
		Public, Private      []byte
	}{"none", "none", "", 1, public, private})...)
	return pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: b})
}
