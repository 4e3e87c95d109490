package attestation

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/google/go-attestation/attest"
	"github.com/google/go-tpm/tpm2"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
)

// maxKey bounds the encoding of a public key, and with it the time that an operation takes. RSA with 4,096 bits fits.
const maxKey = 700

// NewChallenge returns the challenge for the keys of a TPM. The error wraps fleet.ErrInvalid.
func NewChallenge(state fleet.State, k tpm.PublicKeys) (c tpm.Challenge, err error) {
	invalid := func(reason any) error { return fmt.Errorf("%w keys of a TPM: %.150v", fleet.ErrInvalid, reason) }
	c.ForAlternative = usesAlternative(state, k)
	if c.ForAlternative {
		k.EndorsementKey = k.Alternative
	}
	if len(k.EK) > maxKey || len(k.AK) > maxKey {
		return c, invalid("they are too long")
	}
	defer func() {
		if p := recover(); p != nil { // go-attestation uses parts of a key that may be missing
			err = invalid(p)
		}
	}()
	ak := attest.ActivationParameters{AK: attest.AttestationParameters{
		Public: k.AK, CreateData: k.CreateData, CreateAttestation: k.CreateAttestation, CreateSignature: k.CreateSignature,
	}}
	if err := ak.CheckAKParameters(); err != nil {
		return c, invalid(err)
	}
	answer := make([]byte, 32)
	_, _ = rand.Read(answer) // it never fails
	if c.Credential, c.Seed, err = encrypt(k, answer); err != nil {
		return c, invalid(err)
	}
	c.Tag = signerOf(state).sign("challenge", k.EK, k.AK, answer)
	return c, nil
}

// usesAlternative reports whether a TPM is to identify itself by its alternative key. An enrolled TPM keeps its key.
// A new one needs the alternative's certificate if the cluster has CAs for TPMs.
func usesAlternative(state fleet.State, k tpm.PublicKeys) bool {
	if len(k.Alternative.EK) == 0 {
		return false
	}
	isEnrolled := func(key []byte) bool { return state.NodeOfTPM(sha256.Sum256(key)) != "" }
	cluster, _ := state.Cluster()
	return isEnrolled(k.Alternative.EK) || len(cluster.TPMCAs) > 0 && !isEnrolled(k.EK)
}

// encrypt encrypts an answer so that only the TPM with both keys can decrypt it (TPM2_MakeCredential).
func encrypt(k tpm.PublicKeys, answer []byte) (credential, seed []byte, err error) {
	key, err := x509.ParsePKIXPublicKey(k.EK)
	if err != nil {
		return nil, nil, err
	}
	area, err := tpm.PublicArea(key)
	if err != nil {
		return nil, nil, err
	}
	ek, ekErr := tpm2.Unmarshal[tpm2.TPMTPublic](area)
	ak, akErr := tpm2.Unmarshal[tpm2.TPMTPublic](k.AK)
	if err := errors.Join(ekErr, akErr); err != nil {
		return nil, nil, err
	}
	recipient, ekErr := tpm2.ImportEncapsulationKey(ek)
	name, akErr := tpm2.ObjectName(ak)
	if err := errors.Join(ekErr, akErr); err != nil {
		return nil, nil, err
	}
	credential, seed, err = tpm2.CreateCredential(rand.Reader, recipient, name.Buffer, answer)
	withLength := func(b []byte) []byte { return tpm2.Marshal(tpm2.TPM2BData{Buffer: b}) }
	return withLength(credential), withLength(seed), err
}

// checkQuote returns an error unless the TPM with the evidence's endorsement key has signed its registers and a nonce.
func checkQuote(state fleet.State, e tpm.Evidence, nonce []byte) error {
	if !signerOf(state).verify(e.Tag, "challenge", e.Keys.EK, e.Keys.AK, e.Answer) {
		return errors.New("it has not proved that it has the TPM which it names" + findIntruder)
	}
	if !bytes.Contains(e.Quote, nonce) { // VerifyAll finds that too, but has no error to branch on
		return errors.New("its quote is replayed from another connection" + findIntruder)
	}
	ak, err := attest.ParseAKPublic(e.Keys.AK)
	if err == nil {
		err = ak.VerifyAll([]attest.Quote{{Quote: e.Quote, Signature: e.Signature}}, pcrsOf(e.PCRs), nonce)
	}
	if err != nil {
		return fmt.Errorf("its quote is not valid (%.100s)%s", err.Error(), findIntruder)
	}
	return nil
}

func pcrsOf(registers tpm.Registers) (pcrs []attest.PCR) {
	for i, value := range registers {
		pcrs = append(pcrs, attest.PCR{Index: i, Digest: value[:], DigestAlg: crypto.SHA256})
	}
	return pcrs
}
