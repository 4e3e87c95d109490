//go:build system

package attestation

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/google/go-tpm/legacy/tpm2"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/swtpm"
)

func TestVendorsCertifyFirstEnrollments(t *testing.T) {
	m := newMachine(t)
	m.now = time.Now().Add(time.Hour)
	chip, file := swtpm.Manufacture(t)
	foreign, _ := swtpm.Manufacture(t)
	ca, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(ca)
	m.state = apply(t, m.state, fleet.SetTPMCAs{CAs: [][]byte{block.Bytes}})
	sound, other := m.prove(t, chip.On(t, m.boot(t))), m.prove(t, foreign.On(t, m.boot(t)))
	_, err = m.verify(other)
	wantError(t, "another vendor", err, "not among the cluster's CAs")
	other.Keys.Certificate = sound.Keys.Certificate
	_, err = m.verify(other)
	wantError(t, "a copied certificate", err, "for another key")
	_, err = m.verify(sound)
	wantError(t, "the vendor's TPM", err, "")

	bundle := func(form string) string {
		out, err := exec.Command("openssl", "crl2pkcs7", "-nocrl", "-certfile", file, "-outform", form).Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	for content, want := range map[string]string{
		bundle("PEM"): "",
		bundle("DER"): "",
		string(block.Bytes) + string(block.Bytes[:99]): "number 2: it is cut off",
		string(block.Bytes):                            "",
		"# two\n" + string(ca) + string(ca):            "",
		string(slices.Concat(ca, ca[:len(ca)/2], ca)):  "PEM block 2",
		string(sound.Keys.Certificate):                 "of no CA",
		"<html>":                                       "want X.509",
		"":                                             "there are none",
	} {
		_, err := ParseCAs([]byte(content))
		wantError(t, "a file of CAs", err, want)
	}
}

// sloppyCertificate returns a certificate of a vendor for a key. Its serial number begins with zeros.
func sloppyCertificate(t *testing.T, vendor *rsa.PrivateKey, key any, isCA bool) []byte {
	ca := x509.Certificate{
		SerialNumber: big.NewInt(0x7f7e7d7c), Subject: pkix.Name{CommonName: "Vendor"}, NotAfter: noon.AddDate(1, 0, 0),
		BasicConstraintsValid: true, IsCA: isCA,
	}
	der, err := x509.CreateCertificate(rand.Reader, &ca, &ca, key, vendor)
	if err != nil {
		t.Fatal(err)
	}
	der = bytes.Replace(der, []byte("\x7f\x7e\x7d\x7c"), []byte("\x00\x00\x7d\x7c"), 1)
	signed, _ := signedPart(der)
	sum := sha256.Sum256(signed)
	signature, err := rsa.SignPKCS1v15(nil, vendor, crypto.SHA256, sum[:])
	if err != nil {
		t.Fatal(err)
	}
	return append(der[:len(der)-len(signature)], signature...)
}

func TestSerialNumbersWithLeadingZerosAreRead(t *testing.T) {
	m, chip := newMachine(t), swtpm.Chip(t.TempDir())
	vendor, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	cas, err := ParseCAs(sloppyCertificate(t, vendor, vendor.Public(), true))
	if err != nil {
		t.Fatal(err)
	}
	m.state = apply(t, m.state, fleet.SetTPMCAs{CAs: [][]byte{cas[0].Raw}})
	ek, err := x509.ParsePKIXPublicKey(m.prove(t, chip.On(t, nil)).Keys.EK)
	if err != nil {
		t.Fatal(err)
	}
	const index, rights = 0x01c00002, tpm2.AttrOwnerWrite | tpm2.AttrAuthRead | tpm2.AttrNoDA
	d, padded := chip.On(t, m.boot(t)), append(sloppyCertificate(t, vendor, ek, false), 0xff, 0xff)
	if err := errors.Join(
		tpm2.NVDefineSpace(d, tpm2.HandleOwner, index, "", "", nil, rights, uint16(len(padded))),
		tpm2.NVWrite(d, tpm2.HandleOwner, index, "", padded, 0),
	); err != nil {
		t.Fatal(err)
	}
	e := m.prove(t, d)
	forged := e
	forged.Keys.Certificate = bytes.Replace(padded, []byte("\x00\x00\x7d\x7c"), []byte("\x01\x00\x7d\x7c"), 1)
	_, err = m.verify(forged)
	wantError(t, "another serial number", err, "not among the cluster's CAs")
	_, err = m.verify(e)
	wantError(t, "the vendor's certificate", err, "")
}
