package tpm

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/google/go-tpm/legacy/tpm2"
	"github.com/google/go-tpm/tpmutil"
)

// A keyKind is a kind of endorsement key. A TPM derives the same key from a kind's template whenever it is asked. The
// templates, policies and indexes are those of the TCG EK Credential Profile.
type keyKind struct {
	certificate tpmutil.Handle // the index of the vendor's certificate
	handle      tpmutil.Handle // where the key is stored
	bits        uint16         // of an RSA key
	curve       tpm2.EllipticCurve
	highRange   bool // it uses SHA-384, AES-256 and the profile's policy B
}

const usualHandle = 0x81010001

func rsa2048() keyKind { return keyKind{certificate: 0x01c00002, handle: usualHandle, bits: 2048} }
func rsa3072() keyKind {
	return keyKind{certificate: 0x01c0001c, handle: 0x8101001c, bits: 3072, highRange: true}
}
func p256() keyKind {
	return keyKind{certificate: 0x01c0000a, handle: 0x8101000a, curve: tpm2.CurveNISTP256}
}
func p384() keyKind {
	return keyKind{certificate: 0x01c00016, handle: 0x81010016, curve: tpm2.CurveNISTP384, highRange: true}
}

// template returns the template of the kind. Only the low range has a nonce, which is empty in nearly all TPMs.
func (k keyKind) template(nonce []byte) tpm2.Public {
	t := tpm2.Public{
		NameAlg: tpm2.AlgSHA256,
		Attributes: tpm2.FlagFixedTPM | tpm2.FlagFixedParent | tpm2.FlagSensitiveDataOrigin |
			tpm2.FlagAdminWithPolicy | tpm2.FlagRestricted | tpm2.FlagDecrypt,
	}
	cipher := &tpm2.SymScheme{Alg: tpm2.AlgAES, KeyBits: 128, Mode: tpm2.AlgCFB}
	t.AuthPolicy = k.policyA()
	padded := func(b []byte, size int) []byte { return append(slices.Clone(b), make([]byte, size)...)[:size] }
	modulus, point := padded(nonce, 256), tpm2.ECPoint{XRaw: padded(nonce, 32), YRaw: padded(nil, 32)}
	if k.highRange {
		t.NameAlg, cipher.KeyBits, modulus, point = tpm2.AlgSHA384, 256, nil, tpm2.ECPoint{}
		t.Attributes |= tpm2.FlagUserWithAuth
		t.AuthPolicy = k.policy(tpm2.CmdPolicyOr, k.policyA(), k.policyC())
	}
	if k.bits > 0 {
		t.Type, t.RSAParameters = tpm2.AlgRSA, &tpm2.RSAParams{Symmetric: cipher, KeyBits: k.bits, ModulusRaw: modulus}
	} else {
		t.Type, t.ECCParameters = tpm2.AlgECC, &tpm2.ECCParams{Symmetric: cipher, CurveID: k.curve, Point: point}
	}
	return t
}

func (k keyKind) hash(data []byte) []byte {
	if k.highRange {
		sum := sha512.Sum384(data)
		return sum[:]
	}
	sum := sha256.Sum256(data)
	return sum[:]
}

// policy returns the digest of a policy that consists of one command (TPM 2.0 Library, part 3, 23).
func (k keyKind) policy(command tpmutil.Command, arguments ...[]byte) []byte {
	start := binary.BigEndian.AppendUint32(make([]byte, len(k.hash(nil))), uint32(command))
	return k.hash(append(start, slices.Concat(arguments...)...))
}

// policyA is satisfied by the password of the endorsement hierarchy.
func (k keyKind) policyA() []byte {
	return k.hash(k.policy(tpm2.CmdPolicySecret, binary.BigEndian.AppendUint32(nil, uint32(tpm2.HandleEndorsement))))
}

// policyC is the other branch of policy B, for SHA-384. It leaves the decision to an index, whose name it contains.
func (k keyKind) policyC() []byte {
	const policyAuthorizeNV = 0x192
	// The index 0x01c07f02, its hash, its attributes, its policy of 48 bytes, and its size.
	index := slices.Concat([]byte("\x01\xc0\x7f\x02"+"\x00\x0c"+"\x22\x0f\x10\x08"+"\x00\x30"), k.policyA(), []byte{0, 50})
	return k.policy(policyAuthorizeNV, []byte{0, byte(tpm2.AlgSHA384)}, k.hash(index))
}

// PublicArea returns the TPMT_PUBLIC of an endorsement key, which determines how a challenge for it is encrypted.
func PublicArea(key crypto.PublicKey) ([]byte, error) {
	switch key := key.(type) {
	case *rsa.PublicKey:
		if kind, ok := map[int]keyKind{2048: rsa2048(), 3072: rsa3072()}[key.N.BitLen()]; ok {
			t := kind.template(nil)
			t.RSAParameters.ModulusRaw, t.RSAParameters.ExponentRaw = key.N.Bytes(), uint32(key.E)
			return t.Encode()
		}
	case *ecdsa.PublicKey:
		point, err := key.Bytes() // a byte for the format, X and Y
		kind, ok := map[elliptic.Curve]keyKind{elliptic.P256(): p256(), elliptic.P384(): p384()}[key.Curve]
		if ok && err == nil {
			t, half := kind.template(nil), len(point)/2
			t.ECCParameters.Point = tpm2.ECPoint{XRaw: point[1 : 1+half], YRaw: point[1+half:]}
			return t.Encode()
		}
	}
	return nil, errors.New("the endorsement key is none of RSA 2048, RSA 3072, P-256 and P-384")
}

// An endorsementKey is a key that is stored or loaded in a TPM.
type endorsementKey struct {
	EndorsementKey
	kind   keyKind
	handle tpmutil.Handle
}

// readCertificate returns the vendor's certificate for a kind of key, or nil if the TPM has none. It is not parsed:
// controllers are more lenient than package x509.
func (k keyKind) readCertificate(d io.ReadWriter) []byte {
	der, _ := tpm2.NVReadEx(d, k.certificate, k.certificate, "", 0) // TPMs have few of the indexes
	// Some have a header with the length before it (TCG PC Client Specific Implementation, 7.4.5).
	if rest, ok := bytes.CutPrefix(der, []byte{0x10, 0x01, 0x00}); ok && len(rest) > 2 {
		return rest[2:]
	}
	return der
}

// isUsualHandle reports whether every release looks for an endorsement key at a handle.
func isUsualHandle(h tpmutil.Handle) bool { return usualHandle <= h && h <= usualHandle+2 }

// open returns the TPM's key of a kind, with its certificate, which may be nil. If the key is not stored, the TPM makes
// it, which can take a minute.
func (k keyKind) open(d io.ReadWriter, certificate []byte) (key endorsementKey, err error) {
	key = endorsementKey{EndorsementKey: EndorsementKey{Certificate: certificate}, kind: k}
	for _, handle := range []tpmutil.Handle{usualHandle, usualHandle + 1, usualHandle + 2, k.handle} {
		stored, _, _, err := tpm2.ReadPublic(d, handle)
		if err != nil {
			continue // the handle is free
		}
		public, _ := stored.Key() // another system may have put anything there
		der, err := x509.MarshalPKIXPublicKey(public)
		isUncertified := certificate == nil && stored.MatchesTemplate(k.template(nil))
		if err == nil && (isUncertified || bytes.Contains(certificate, der)) {
			key.EK, key.handle = der, handle
			return key, nil
		}
	}
	nonce, _ := tpm2.NVReadEx(d, k.certificate+1, tpm2.HandleOwner, "", 0) // few TPMs have one
	handle, public, err := tpm2.CreatePrimary(d, tpm2.HandleEndorsement, tpm2.PCRSelection{}, "", "", k.template(nonce))
	if err != nil {
		return key, err
	}
	key.handle = handle
	// If the handle is taken, or the owner has a password, the TPM makes the key again at each boot.
	if tpm2.EvictControl(d, "", tpm2.HandleOwner, handle, k.handle) == nil {
		key.handle, err = k.handle, tpm2.FlushContext(d, handle)
	}
	if err == nil {
		key.EK, err = x509.MarshalPKIXPublicKey(public)
	}
	return key, err
}

// decrypt has the TPM decrypt a challenge for an attestation key. It satisfies the key's policy, although keys of the
// high range also take an empty password: a TPM in lockout refuses that.
func (key endorsementKey) decrypt(d io.ReadWriter, ak tpmutil.Handle, c Challenge) (_ []byte, err error) {
	const lengthSize = 2
	if len(c.Credential) < lengthSize || len(c.Seed) < lengthSize {
		return nil, errors.New("it is cut off")
	}
	session, _, err := tpm2.StartAuthSession(d, tpm2.HandleNull, tpm2.HandleNull, make([]byte, 16), nil,
		tpm2.SessionPolicy, tpm2.AlgNull, key.kind.template(nil).NameAlg)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, tpm2.FlushContext(d, session)) }()
	noPassword := tpm2.AuthCommand{Session: tpm2.HandlePasswordSession, Attributes: tpm2.AttrContinueSession}
	_, _, err = tpm2.PolicySecret(d, tpm2.HandleEndorsement, noPassword, session, nil, nil, nil, 0)
	if err == nil && key.kind.highRange {
		branches := []tpmutil.U16Bytes{key.kind.policyA(), key.kind.policyC()}
		err = tpm2.PolicyOr(d, session, tpm2.TPMLDigest{Digests: branches})
	}
	if err != nil {
		return nil, err
	}
	sessions := []tpm2.AuthCommand{noPassword, {Session: session, Attributes: tpm2.AttrContinueSession}}
	return tpm2.ActivateCredentialUsingAuth(d, sessions, ak, key.handle, c.Credential[lengthSize:], c.Seed[lengthSize:])
}
