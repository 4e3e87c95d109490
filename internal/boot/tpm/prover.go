package tpm

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"

	"github.com/google/go-attestation/attest"
	"github.com/google/go-tpm/legacy/tpm2"
)

// A Prover makes the evidence of one enrollment. Its errors include what to do. After Answer, its methods are safe for
// concurrent use.
type Prover struct {
	mu       sync.Mutex // a TPM takes one command at a time
	tpm      *attest.TPM
	ek       attest.EK
	ak       *attest.AK
	evidence Evidence
}

// storageKey is the handle of the key that all users of a TPM share as the parent of theirs (TCG TPM v2.0 Provisioning
// Guidance, 7.8). It is created if the TPM has none.
const storageKey = 0x81000001

// certificateIndex is where a TPM keeps the certificate of its endorsement key for RSA 2048, if it has one.
const certificateIndex = 0x01c00002

// Prepare makes an attestation key, and reads the registers and the event log. The prover owns the device, which is
// closed after an error. A TPM may need a minute the first time, to make its endorsement key.
func Prepare(d Device) (*Prover, error) {
	p := &Prover{}
	if err := p.prepare(d); err != nil {
		_ = d.Close()
		return nil, err
	}
	return p, nil
}

func (p *Prover) prepare(d Device) (err error) {
	if p.tpm, err = attest.OpenTPM(&attest.OpenConfig{CommandChannel: d}); err != nil {
		return refused("start", err)
	}
	pcrs, err := p.tpm.PCRs(attest.HashSHA256)
	if err != nil {
		return fmt.Errorf("its TPM has no SHA-256 registers (%w); enable that PCR bank in the firmware's setup", err)
	}
	for _, r := range pcrs {
		if r.Index < len(p.evidence.PCRs) {
			copy(p.evidence.PCRs[r.Index][:], r.Digest)
		}
	}
	if err := p.loadEK(d); err != nil {
		return refused("provide its endorsement key", err)
	}
	parent := &attest.ParentKeyConfig{Algorithm: attest.ECDSA, Handle: storageKey}
	if p.ak, err = p.tpm.NewAK(&attest.AKConfig{Algorithm: attest.ECDSA, Parent: parent}); err != nil {
		return refused("make a key", err)
	}
	k, made := &p.evidence.Keys, p.ak.AttestationParameters()
	k.AK, k.CreateData = made.Public, made.CreateData
	k.CreateAttestation, k.CreateSignature = made.CreateAttestation, made.CreateSignature
	switch log, err := d.MeasurementLog(); {
	case err != nil:
		p.evidence.LogFailure = err.Error()
	case len(log) > MaxEventLog:
		p.evidence.LogFailure = fmt.Sprintf("it has more than %d KiB", MaxEventLog>>10)
	default:
		p.evidence.EventLog = log
	}
	return nil
}

// loadEK finds the endorsement key. EKs alone would miss that another key may have the usual handle.
func (p *Prover) loadEK(d Device) error {
	keys, err := p.tpm.EKCertificates()
	if len(keys) == 0 {
		keys, err = p.tpm.EKs()
	}
	if err != nil {
		return err
	}
	if p.ek = keys[0]; p.ek.Certificate != nil {
		p.evidence.Keys.Certificate = p.ek.Certificate.Raw
	} else { // go-attestation drops one that it cannot parse; controllers are more lenient
		p.evidence.Keys.Certificate, _ = tpm2.NVReadEx(d, certificateIndex, certificateIndex, "", 0)
	}
	p.evidence.Keys.EK, err = x509.MarshalPKIXPublicKey(p.ek.Public)
	return err
}

func refused(action string, err error) error {
	return fmt.Errorf("its TPM does not %s (%.180s); if another system has set a password or keys, "+
		"clear the TPM in the firmware's setup", action, err.Error())
}

// Keys returns the request for a challenge.
func (p *Prover) Keys() PublicKeys { return p.evidence.Keys }

// Answer has the TPM decrypt a challenge.
func (p *Prover) Answer(c Challenge) (err error) {
	encrypted := attest.EncryptedCredential{Credential: c.Credential, Secret: c.Seed}
	if p.evidence.Answer, err = p.ak.ActivateCredentialWithEK(p.tpm, encrypted, p.ek); err != nil {
		return refused("decrypt the challenge", err)
	}
	p.evidence.Tag = c.Tag
	return nil
}

// Evidence returns the evidence for one TLS session.
func (p *Prover) Evidence(session *tls.ConnectionState) Evidence {
	nonce, err := Nonce(session)
	if err != nil {
		return Evidence{Failure: err.Error()}
	}
	return p.Quote(nonce)
}

// Quote returns the evidence with a quote for a nonce.
func (p *Prover) Quote(nonce []byte) Evidence {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.evidence
	indexes := make([]int, len(e.PCRs))
	for i := range indexes {
		indexes[i] = i
	}
	quote, err := p.ak.QuotePCRs(p.tpm, nonce, attest.HashSHA256, indexes)
	if err != nil {
		return Evidence{Failure: refused("sign a quote", err).Error()}
	}
	e.Quote, e.Signature = quote.Quote, quote.Signature
	return e
}

// Close removes the attestation key, and closes the device.
func (p *Prover) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return errors.Join(p.ak.Close(p.tpm), p.tpm.Close())
}
