package attestation

import (
	"bytes"
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/google/go-attestation/attest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
)

// maxKey bounds the encoding of a public key, and with it the time that an operation takes. RSA with 4,096 bits fits.
const maxKey = 700

// NewChallenge returns the challenge for the keys of a TPM. The error wraps fleet.ErrInvalid.
func NewChallenge(state fleet.State, k tpm.PublicKeys) (c tpm.Challenge, err error) {
	invalid := func(reason any) error { return fmt.Errorf("%w keys of a TPM: %.150v", fleet.ErrInvalid, reason) }
	if len(k.EK) > maxKey || len(k.AK) > maxKey {
		return c, invalid("they are too long")
	}
	ek, err := x509.ParsePKIXPublicKey(k.EK)
	if err != nil {
		return c, invalid(err)
	}
	if key, ok := ek.(*rsa.PublicKey); ok && key.N.BitLen() < 2048 {
		return c, invalid("the endorsement key is too short")
	}
	defer func() {
		if p := recover(); p != nil { // go-attestation uses parts of a key that may be missing
			err = invalid(p)
		}
	}()
	answer, encrypted, err := (&attest.ActivationParameters{EK: ek, AK: attest.AttestationParameters{
		Public: k.AK, CreateData: k.CreateData, CreateAttestation: k.CreateAttestation, CreateSignature: k.CreateSignature,
	}}).Generate()
	if err != nil {
		return c, invalid(err)
	}
	tag := signerOf(state).sign("challenge", k.EK, k.AK, answer)
	return tpm.Challenge{Credential: encrypted.Credential, Seed: encrypted.Secret, Tag: tag}, nil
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
