package attestation

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
)

// A signer authenticates what one controller gives a machine, so that any other can verify it without having stored
// it. It has the cluster's gossip key, and during a rotation the old one.
type signer []fleet.Secret

func signerOf(state fleet.State) signer {
	c, _ := state.Cluster()
	if c.Rotating() {
		return signer{c.MeshKey, c.OldMeshKey}
	}
	return signer{c.MeshKey}
}

func (s signer) sign(purpose string, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, s[0])
	mac.Write([]byte("attestation " + purpose + "\x00"))
	for _, p := range parts {
		mac.Write(binary.BigEndian.AppendUint32(nil, uint32(len(p))))
		mac.Write(p)
	}
	return mac.Sum(nil)
}

func (s signer) verify(tag []byte, purpose string, parts ...[]byte) bool {
	return slices.ContainsFunc(s, func(key fleet.Secret) bool {
		return hmac.Equal(tag, signer{key}.sign(purpose, parts...))
	})
}

// seal returns content and its tag as one word. The tag also covers context, which open must be given again.
func (s signer) seal(purpose string, content, context []byte) string {
	return base64.RawURLEncoding.EncodeToString(append(s.sign(purpose, content, context), content...))
}

func (s signer) open(purpose, sealed string, context []byte) (content []byte, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(sealed)
	if err != nil || len(b) < sha256.Size {
		return nil, false
	}
	return b[sha256.Size:], s.verify(b[:sha256.Size], purpose, b[sha256.Size:], context)
}

// validFor is how long after its script or its kexec a machine may enroll. It keeps others from starting a machine
// with a recorded script, whose kernel or arguments have been withdrawn since.
const validFor = time.Hour

// A Ticket states what a controller has sent to a machine. It is part of the boot script, and comes back in the event
// log. It is no secret.
type Ticket struct {
	MAC   fleet.MAC      `json:"mac"`
	At    time.Time      `json:"at"`
	Image fleet.ImageRef `json:"image"`
	Boot  grub.Boot      `json:"boot"`

	Kernel    fleet.Digest   `json:"kernel"`
	Initramfs []fleet.Digest `json:"initramfs"` // the parts, and the whole that a controller may send in their place
	Programs  Programs       `json:"programs"`
}

// Programs are the Authenticode hashes of the EFI programs of a boot.
type Programs struct {
	Shim       fleet.Digest `json:"shim"`
	GRUB       fleet.Digest `json:"grub"`
	MokManager fleet.Digest `json:"mok_manager"`
	Kernel     fleet.Digest `json:"kernel"`
}

// Seal returns the ticket as one word for grub.Boot.Script.
func (t Ticket) Seal(state fleet.State) (string, error) {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // GRUB takes words of up to 8 KiB
	err := e.Encode(t)
	return signerOf(state).seal("ticket", []byte(b.String()), nil), err
}

// ticket returns the ticket of a machine's boot.
func (m machine) ticket(sealed string) (t Ticket, err error) {
	content, ok := signerOf(m.state).open("ticket", sealed, nil)
	if !ok || json.Unmarshal(content, &t) != nil {
		return t, errors.New("GRUB ran no boot script that a controller wrote with attestation on" + bootAgain)
	}
	if _, own := m.node.Interface(t.MAC); !own || t.Image != m.image {
		return t, errors.New("GRUB ran the boot script of another node or image" + findIntruder)
	}
	if m.now.Sub(t.At) > validFor {
		return t, errors.New("its boot script is older than an hour" + bootAgain)
	}
	return t, nil
}

// voucher returns the proof that a verified boot starts an image by kexec. It is of use only with that TPM, and only
// while its registers have that boot.
func voucher(state fleet.State, a fleet.Attestation, now time.Time) string {
	return signerOf(state).seal("voucher", strconv.AppendInt(nil, now.Unix(), 10), append(a.TPM[:], a.Chain[:]...))
}

// checkVoucher returns why a kexec has not kept the standing of the boot before.
func (m machine) checkVoucher(sealed string, a fleet.Attestation) error {
	content, ok := signerOf(m.state).open("voucher", sealed, append(a.TPM[:], a.Chain[:]...))
	at, _ := strconv.ParseInt(string(content), 10, 64)
	switch {
	case !ok:
		return errors.New("kexec started it, and its TPM no longer has the measurements of the verified boot" + bootAgain)
	case m.now.Sub(time.Unix(at, 0)) > validFor:
		return errors.New("its kexec began more than an hour ago" + bootAgain)
	}
	return nil
}
