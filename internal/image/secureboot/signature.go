package secureboot

import (
	"bytes"
	"cmp"
	"crypto/x509/pkix"
	"debug/pe"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/smallstep/pkcs7"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/kmod"
)

// A Signature is what the signatures of a file state. They are not verified: only a machine knows whom it trusts. The
// zero value is that of an unsigned file.
type Signature struct {
	Digest fleet.Digest // of an EFI program: its Authenticode hash, which firmware and shim also measure

	issuers [][]byte // DER names of the CAs of its signers
	keys    []keyID  // of its signers
}

// A keyID names the certificate of a key. Its issuer alone does not: DKMS gives every key that it makes the same name.
type keyID struct{ issuer, serial string }

// IsSigned reports whether the file has a signature.
func (s Signature) IsSigned() bool { return len(s.issuers) > 0 }

// String returns "not signed", or "signed by" and the names of the CAs.
func (s Signature) String() string {
	if !s.IsSigned() {
		return "not signed"
	}
	return "signed by " + quoted(s.names())
}

func quoted(names []string) string {
	var all []string
	for _, name := range names {
		all = append(all, fmt.Sprintf("%.80q", name))
	}
	return strings.Join(all, " and ")
}

// names returns the names of the CAs.
func (s Signature) names() (names []string) {
	for _, der := range s.issuers {
		var sequence pkix.RDNSequence
		var name pkix.Name
		_, _ = asn1.Unmarshal(der, &sequence) // a malformed name is shown as an empty one
		name.FillFromRDNSequence(&sequence)
		names = append(names, cmp.Or(name.CommonName, name.String()))
	}
	return slices.Compact(names)
}

// lackedBy returns the names of the CAs that another signature lacks.
func (s Signature) lackedBy(other Signature) []string {
	return slices.DeleteFunc(s.names(), func(name string) bool { return slices.Contains(other.names(), name) })
}

// namedIn reports whether a program contains the name of one of the CAs, as shim does for the one that it trusts.
func (s Signature) namedIn(program []byte) bool {
	return slices.ContainsFunc(s.issuers, func(name []byte) bool { return bytes.Contains(program, name) })
}

// add adds the signers of a PKCS #7 message, and returns its content.
func (s *Signature) add(message []byte) ([]byte, error) {
	var der asn1.RawValue // padding may follow it
	if _, err := asn1.Unmarshal(message, &der); err != nil {
		return nil, errDamaged
	}
	p, err := pkcs7.Parse(der.FullBytes)
	if err != nil {
		return nil, errDamaged
	}
	for _, signer := range p.Signers {
		id := signer.IssuerAndSerialNumber
		s.issuers = append(s.issuers, id.IssuerName.FullBytes)
		s.keys = append(s.keys, keyID{string(id.IssuerName.FullBytes), id.SerialNumber.String()})
	}
	return p.Content, nil
}

var (
	errNoProgram = errors.New("not an EFI program")
	errDamaged   = errors.New("cut off, or its signature cannot be read")
)

// inspectProgram returns the architecture and the signature of a 64-bit EFI program (Microsoft's PE format, "The
// Attribute Certificate Table"). It reads only the headers, since pe.NewFile refuses some kernels and shims.
func inspectProgram(b []byte) (arch string, s Signature, err error) {
	var header struct {
		Magic    [4]byte
		File     pe.FileHeader
		Optional pe.OptionalHeader64
	}
	if len(b) < 0x40 || string(b[:2]) != "MZ" {
		return "", s, errNoProgram
	}
	at := min(int(binary.LittleEndian.Uint32(b[0x3c:])), len(b))
	if _, err := binary.Decode(b[at:], binary.LittleEndian, &header); err != nil || string(header.Magic[:2]) != "PE" {
		return "", s, errNoProgram
	}
	arch = map[uint16]string{
		pe.IMAGE_FILE_MACHINE_AMD64: "amd64", pe.IMAGE_FILE_MACHINE_ARM64: "arm64",
	}[header.File.Machine]
	if header.Optional.NumberOfRvaAndSizes <= pe.IMAGE_DIRECTORY_ENTRY_SECURITY {
		return arch, s, nil
	}
	entry := header.Optional.DataDirectory[pe.IMAGE_DIRECTORY_ENTRY_SECURITY]
	if int(entry.VirtualAddress)+int(entry.Size) > len(b) {
		return arch, s, errDamaged
	}
	const head = 8 // of a WIN_CERTIFICATE, and its alignment
	for table := b[entry.VirtualAddress:][:entry.Size]; len(table) > head; {
		size := int(binary.LittleEndian.Uint32(table))
		if size <= head || size > len(table) {
			return arch, Signature{}, errDamaged
		}
		content, err := s.add(table[head:size])
		if err != nil {
			return arch, Signature{}, err
		}
		s.Digest = cmp.Or(s.Digest, signedDigest(content))
		table = table[min((size+head-1)/head*head, len(table)):]
	}
	return arch, s, nil
}

// signedDigest returns the SHA-256 in the content of an SpcIndirectDataContent, or zero if it has another hash.
func signedDigest(content []byte) fleet.Digest {
	var info struct {
		Algorithm pkix.AlgorithmIdentifier
		Digest    []byte
	}
	rest, err := asn1.Unmarshal(content, new(asn1.RawValue))
	if err == nil {
		_, err = asn1.Unmarshal(rest, &info)
	}
	if err != nil || len(info.Digest) != len(fleet.Digest{}) {
		return fleet.Digest{}
	}
	return fleet.Digest(info.Digest)
}

// inspectModule returns the signature of an uncompressed kernel module (include/linux/module_signature.h).
func inspectModule(b []byte) (s Signature, err error) {
	const trailer = 12 // struct module_signature, which ends with the length of the message before it
	b, signed := bytes.CutSuffix(b, []byte(kmod.SignatureMark))
	if !signed {
		return s, nil
	}
	end := len(b) - trailer
	if end < 0 || int(binary.BigEndian.Uint32(b[len(b)-4:])) > end {
		return s, errDamaged
	}
	_, err = s.add(b[end-int(binary.BigEndian.Uint32(b[len(b)-4:])) : end])
	return s, err
}
