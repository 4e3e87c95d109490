//go:build system

package attestation

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/test/fakes/signed"
	"github.com/samara-hpc/samara/test/fakes/swtpm"
)

var nonce = bytes.Repeat([]byte{7}, 32)

// prove returns the evidence of a TPM, and switches it off.
func (m machine) prove(t testing.TB, d *swtpm.Device) tpm.Evidence {
	t.Helper()
	p, err := tpm.Prepare(d)
	if err != nil {
		t.Fatal(err)
	}
	challenge, err := NewChallenge(m.state, p.Keys())
	err = errors.Join(err, p.Answer(challenge))
	e := p.Quote(nonce)
	if err := errors.Join(err, p.Close()); err != nil {
		t.Fatal(err)
	}
	return e
}

func (m *machine) verify(e tpm.Evidence) (fleet.Attestation, error) {
	return Verifier{m.state, m.now, func(c fleet.EnrollTPM) (err error) {
		m.state, err = m.state.Apply(fleet.Entry{Command: c}, m.state.Revision()+1)
		return err
	}}.Verify(m.node, tpm.AttestedRequest{EnrollRequest: fleet.EnrollRequest{Image: m.image}, Evidence: e}, nonce)
}

func TestEvidenceCannotBeForged(t *testing.T) {
	m, chip := newMachine(t), swtpm.Chip(t.TempDir())
	evil := m.prove(t, chip.On(t, signed.AddArgument("evil")(m.boot(t))))
	if _, err := m.verify(evil); err == nil || m.state.Revision() != newMachine(t).state.Revision() {
		t.Fatalf("a changed first boot: got %v, want a refusal and no enrollment", err)
	}
	sound, other := m.prove(t, chip.On(t, m.boot(t))), m.prove(t, swtpm.Chip(t.TempDir()).On(t, m.boot(t)))
	if a, err := m.verify(sound); err != nil || a.Result != fleet.AttestationVerified {
		t.Fatalf("got %+v, %v; want it verified", a, err)
	}
	huge := chip.On(t, m.boot(t))
	huge.EventLog = make([]byte, tpm.MaxEventLog+1)
	hugeLog := m.prove(t, huge)
	chained := m.prove(t, chip.On(t, signed.Before("shim", signed.Measure(4, "", "MZ"))(m.boot(t))))
	for what, c := range map[string]struct {
		forge func(*tpm.Evidence)
		want  string
	}{
		"another TPM":           {func(e *tpm.Evidence) { *e = other }, "another machine asks"},
		"it names the node's":   {func(e *tpm.Evidence) { *e = other; e.Keys.EK = sound.Keys.EK }, "has not proved"},
		"a guessed answer":      {func(e *tpm.Evidence) { e.Answer = nil }, "has not proved"},
		"another key signs":     {func(e *tpm.Evidence) { e.Quote, e.Signature = other.Quote, other.Signature }, "not valid"},
		"a sound log":           {func(e *tpm.Evidence) { *e = evil; e.EventLog = sound.EventLog }, "lead to PCR 8"},
		"sound registers":       {func(e *tpm.Evidence) { *e = evil; e.PCRs = sound.PCRs }, "not valid"},
		"a huge log":            {func(e *tpm.Evidence) { *e = hugeLog }, "more than 1024 KiB"},
		"a program before shim": {func(e *tpm.Evidence) { *e = chained }, "samara node attest n1 --accept-firmware"},
	} {
		e := sound
		c.forge(&e)
		_, err := m.verify(e)
		wantError(t, what, err, c.want)
	}
	m.node, _ = m.state.Node("n2")
	_, err := m.verify(sound)
	wantError(t, "one TPM for two nodes", err, "it has the TPM of node n1")
}

func TestAKexecKeepsTheStandingWhileTheTPMHasThatBoot(t *testing.T) {
	m, chip := newMachine(t), swtpm.Chip(t.TempDir())
	same := m.prove(t, chip.On(t, m.boot(t)))
	reset := m.prove(t, chip.On(t, signed.Replace("initramfs", signed.Measure(9, "", "evil"))(m.boot(t))))
	a, err := m.verify(same)
	for range 2 {
		m.now = m.now.AddDate(0, 1, 0)
		line := PassOn(m.state, m.node, a, fleet.NextBoot{}, m.now).CommandLine
		same.Voucher, same.EventLog = strings.TrimSpace(strings.TrimPrefix(line, tpm.VoucherArgument)), nil
		if err == nil {
			a, err = m.verify(same)
		}
		if err != nil || a.Via != fleet.MethodKexec || len(line) > VoucherSize {
			t.Fatalf("got %+v, %v with %q; want it verified via kexec", a, err, line)
		}
	}
	reset.Voucher = same.Voucher
	_, err = m.verify(reset)
	wantError(t, "after another boot", err, "no longer has the measurements")
	m.now = m.now.Add(2 * time.Hour)
	_, err = m.verify(same)
	wantError(t, "hours later", err, "more than an hour ago")
}

func FuzzEvidence(f *testing.F) {
	m := newMachine(f)
	chip, _ := swtpm.Manufacture(f)
	sound := m.prove(f, chip.On(f, m.boot(f)))
	fields := func(e *tpm.Evidence) []*[]byte {
		k := &e.Keys
		return []*[]byte{&k.EK, &k.AK, &e.Answer, &e.Tag, &e.Quote, &e.Signature,
			&k.Certificate, &k.CreateData, &k.CreateAttestation, &k.CreateSignature}
	}
	for i, field := range fields(&sound) {
		f.Add(uint8(i), *field)
	}
	f.Fuzz(func(t *testing.T, field uint8, value []byte) {
		e, at := sound, int(field)%len(fields(&sound))
		*fields(&e)[at] = value
		_, _ = NewChallenge(m.state, e.Keys)
		if _, err := checkVendor(nil, e.Keys, noon); err == nil {
			t.Errorf("a certificate without a CA is accepted")
		}
		if checkQuote(m.state, e, nonce) == nil && at < 5 && !bytes.Equal(value, *fields(&sound)[at]) {
			t.Errorf("field %d was changed, and the quote is accepted", at)
		}
	})
}
