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

	"github.com/samara-hpc/samara/fleet"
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
		owners := []string{node}
		if former, ok := formerNames[node]; ok {
			owners = append(owners, former)
		}
		if err := s.writeKnownHost(&keys, resolved, owners, hostPublicKey); err != nil {
			return "", "", err
		}
	}
	return names.String(), keys.String(), nil
}

// knownSeeds returns the seeds whose keys are in the lists of known hosts. The switch of a rotation does not change it.
func (s *Site) knownSeeds() [][]byte {
	if len(s.RotatingSeeds) > 0 {
		return s.RotatingSeeds
	}
	return [][]byte{s.HostKeySeed}
}

// A keyFunc is hostPublicKey, with or without a cache.
type keyFunc func(seed []byte, node, kind string) (string, error)

// writeKnownHost writes the lines of ssh_known_hosts that accept the keys of some owners for a resolved node. ssh
// accepts a host if any of its lines has the key (sshd(8), SSH_KNOWN_HOSTS FILE FORMAT).
func (s *Site) writeKnownHost(w *strings.Builder, resolved fleet.Node, owners []string, publicKey keyFunc) error {
	patterns := s.hostPatterns(newNode(s.State, resolved))
	for _, seed := range s.knownSeeds() {
		for _, owner := range owners {
			for _, kind := range hostKeyTypes {
				key, err := publicKey(seed, owner, kind)
				if err != nil {
					return err
				}
				w.WriteString(patterns + " " + key + "\n")
			}
		}
	}
	return nil
}

// hostPatterns returns the names and addresses of a node, as the first field of ssh_known_hosts.
func (s *Site) hostPatterns(n *Node) string {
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
	return strings.Join(who, ",")
}

// KnownHosts returns the lines for all nodes in ssh_known_hosts. It reads nothing of the node itself, so that all nodes
// share one result, and public keys are no secret, so that the result is compressed.
func (d *root) KnownHosts() (string, error) {
	d.reads(inNodes)
	d.reads(inChecking)
	var lines strings.Builder
	for n := range d.site.State.ResolveAll() {
		owner := n.Name
		if d.checking && d.shipped { // see keyOwner
			owner = "checked"
		}
		if err := d.site.writeKnownHost(&lines, n, []string{owner}, d.site.publicKeys.derive); err != nil {
			return "", err
		}
	}
	if 2*lines.Len()/len(d.site.knownSeeds()) > maxOutput {
		d.refuse(fmt.Sprintf("with the old and the new keys of a rotation, the list of known hosts has more than %d MiB, "+
			"and nodes cannot boot; take the overlay off runtime_overlays", maxOutput>>20))
	}
	return lines.String(), nil
}

// A publicKeyCache keeps public host keys, so that a change of one node does not derive those of all nodes again. The
// zero value is empty.
type publicKeyCache map[hostKeyID]string

type hostKeyID struct{ seed, node, kind string }

// maxPublicKeys bounds a publicKeyCache, to more keys than fit into the output of a template.
const maxPublicKeys = 200_000

// derive is hostPublicKey with the cache.
func (c *publicKeyCache) derive(seed []byte, node, kind string) (string, error) {
	id := hostKeyID{string(seed), node, kind}
	if key, known := (*c)[id]; known {
		return key, nil
	}
	key, err := hostPublicKey(seed, node, kind)
	if err != nil {
		return "", err
	}
	if *c == nil || len(*c) >= maxPublicKeys {
		*c = publicKeyCache{}
	}
	(*c)[id] = key
	return key, nil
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
