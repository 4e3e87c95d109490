package attestation

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/go-attestation/attest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/tpm"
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

// checkVendor returns the name of the CA among cas that has certified an endorsement key.
func checkVendor(cas [][]byte, k tpm.PublicKeys, now time.Time) (string, error) {
	c, err := attest.ParseEKCertificate(k.Certificate)
	if err != nil {
		return "", errors.New("its TPM has no certificate of its vendor")
	}
	if key, err := x509.MarshalPKIXPublicKey(c.PublicKey); err != nil || !bytes.Equal(key, k.EK) {
		return "", errors.New("the certificate of its TPM is for another key")
	}
	o := x509.VerifyOptions{
		Roots: x509.NewCertPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, der := range cas {
		if ca, err := x509.ParseCertificate(der); err == nil { // as ParseCAs has found
			o.Roots.AddCert(ca)
		}
	}
	c.UnhandledCriticalExtensions = nil // the model of the TPM is a critical alternative name, of a kind that Go skips
	issuer := fmt.Sprintf("%.100s", printable(cmp.Or(c.Issuer.CommonName, c.Issuer.String())))
	switch _, err := c.Verify(o); {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "", fmt.Errorf("its TPM is certified by %q, which is not among the cluster's CAs for TPMs", issuer)
	case err != nil:
		return "", fmt.Errorf("the certificate of its TPM is not valid (%.150s)", err.Error())
	}
	return issuer, nil
}

// ParseCAs returns the certificates in a file as vendors publish it: DER, or any number in PEM. The error wraps
// fleet.ErrInvalid.
func ParseCAs(file []byte) ([]*x509.Certificate, error) {
	der := file
	if blocks := bytes.Split(file, []byte("-----BEGIN ")); len(blocks) > 1 {
		der = nil
		for i, text := range blocks[1:] { // pem.Decode by itself would skip a damaged one
			block, _ := pem.Decode(append([]byte("-----BEGIN "), text...))
			if block == nil || block.Type != "CERTIFICATE" {
				return nil, fmt.Errorf("%w PEM block %d: it is damaged or no certificate; remove it", fleet.ErrInvalid, i+1)
			}
			der = append(der, block.Bytes...)
		}
	}
	all, err := x509.ParseCertificates(der)
	if err != nil || len(all) == 0 {
		return nil, fmt.Errorf("%w certificates (%w); want X.509 in PEM or DER; "+
			"openssl pkcs7 -print_certs converts a .p7b file",
			fleet.ErrInvalid, cmp.Or(err, errors.New("there are none")))
	}
	if i := slices.IndexFunc(all, func(c *x509.Certificate) bool { return !c.IsCA }); i >= 0 {
		return nil, fmt.Errorf("%w certificate %d: it is of no CA; give that of its issuer, %.100q",
			fleet.ErrInvalid, i+1, all[i].Issuer.String())
	}
	return all, nil
}
