// Package signed stands in for the signed programs of a distribution, and for what they measure.
package signed

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"debug/pe"
	"encoding/asn1"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/smallstep/pkcs7"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/test/fakes/swtpm"
)

func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// sign returns a PKCS #7 message by a new CA of that name.
func sign(t testing.TB, ca string, content []byte) []byte {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: ca}}
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))(t)
	message := must(pkcs7.NewSignedData(content))(t)
	if err := message.AddSigner(must(x509.ParseCertificate(der))(t), key, pkcs7.SignerInfoConfig{}); err != nil {
		t.Fatal(err)
	}
	return must(message.Finish())(t)
}

// Program returns an EFI program that a CA has signed, or an unsigned one for "". Its hash is the SHA-256 of body.
func Program(t testing.TB, arch, ca, body string) []byte {
	var table []byte
	if ca != "" {
		sum := sha256.Sum256([]byte(body))
		digest := must(asn1.Marshal([]any{pkix.AlgorithmIdentifier{Algorithm: pkcs7.OIDDigestAlgorithmSHA256}, sum[:]}))(t)
		message := sign(t, ca, slices.Concat(asn1.NullBytes, digest))
		table = slices.Concat(binary.LittleEndian.AppendUint32(nil, uint32(8+len(message))), []byte{0, 2, 2, 0}, message)
	}
	header := struct {
		DOS      [0x40]byte
		Magic    [4]byte
		File     pe.FileHeader
		Optional pe.OptionalHeader64
	}{DOS: [0x40]byte{'M', 'Z', 0x3c: 0x40}, Magic: [4]byte{'P', 'E'}}
	header.File.Machine, header.Optional.NumberOfRvaAndSizes = pe.IMAGE_FILE_MACHINE_AMD64, 16
	if arch == "arm64" {
		header.File.Machine = pe.IMAGE_FILE_MACHINE_ARM64
	}
	header.Optional.DataDirectory[pe.IMAGE_DIRECTORY_ENTRY_SECURITY] = pe.DataDirectory{
		VirtualAddress: uint32(binary.Size(header) + len(body)), Size: uint32(len(table)),
	}
	return slices.Concat(must(binary.Append(nil, binary.LittleEndian, header))(t), []byte(body), table)
}

// Module returns a kernel module that a CA has signed.
func Module(t testing.TB, ca string) []byte {
	message := sign(t, ca, []byte("module"))
	trailer := binary.BigEndian.AppendUint32(make([]byte, 8), uint32(len(message)))
	return slices.Concat([]byte("module"), message, trailer, []byte(kmod.SignatureMark))
}

// Measure returns the event of content that has a name in the log.
func Measure(pcr int, name, content string) swtpm.Event {
	return swtpm.Event{PCR: pcr, Digest: sha256.Sum256([]byte(content)), Data: name}
}

// Command returns the event of a command of GRUB.
func Command(text string) swtpm.Event { return Measure(8, "grub_cmd: "+text+"\x00", text) }

// Boot returns the events of a machine that obeys a boot script with a ticket. They follow the logs of real boots in
// internal/boot/attestation/testdata.
func Boot(t testing.TB, script []byte) []swtpm.Event {
	t.Helper()
	sealed := regexp.MustCompile(`samara_ticket='(.+)'`).FindSubmatch(script)
	if sealed == nil {
		t.Fatalf("the script has no ticket:\n%s", script)
	}
	var sent struct {
		Boot      grub.Boot
		Kernel    fleet.Digest
		Initramfs []fleet.Digest
		Programs  struct{ Shim, GRUB, Kernel fleet.Digest }
	}
	content := must(base64.RawURLEncoding.DecodeString(string(sealed[1])))(t)
	if err := json.Unmarshal(content[sha256.Size:], &sent); err != nil {
		t.Fatal(err)
	}
	const separator = "\x00\x00\x00\x00"
	secureBoot := must(fleet.ParseDigest("ccfc4bb32888a345bc8aeadaba552b627d99348c767681ab3141f5b01e40a40e"))(t)
	b, line := sent.Boot, sent.Boot.CommandLines()[0]
	return []swtpm.Event{
		Measure(0, "firmware", "version 1"),
		{PCR: 7, Digest: secureBoot, Data: "SecureBoot"},
		Measure(7, separator, separator),
		Measure(4, separator, separator),
		{PCR: 4, Digest: sent.Programs.Shim, Data: "shim"},
		{PCR: 4, Digest: sent.Programs.GRUB, Data: "GRUB"},
		Command("source /grub/grub.cfg"),
		Measure(9, "entry", string(grub.Entry(b.Devices))),
		Measure(9, "script", string(script)),
		Command("set samara_ticket=" + string(sealed[1])),
		Command("linux " + b.Devices[0] + b.Kernel + " " + strings.Join(b.Args, " ")),
		{PCR: 9, Digest: sent.Kernel, Data: "kernel file"},
		{PCR: 4, Digest: sent.Programs.Kernel, Data: "kernel program"},
		Measure(8, "kernel_cmdline: "+line+"\x00", line),
		Command("initrd " + b.Devices[0] + b.Initramfs),
		{PCR: 9, Digest: sent.Initramfs[len(sent.Initramfs)-1], Data: "initramfs"},
		Command("boot"),
	}
}

// A Tampering changes what a machine boots.
type Tampering func([]swtpm.Event) []swtpm.Event

// Replace puts events in the place of the first one whose data begins with a text.
func Replace(text string, by ...swtpm.Event) Tampering {
	return edit(text, func(swtpm.Event) []swtpm.Event { return by })
}

// Before puts events before that one.
func Before(text string, more ...swtpm.Event) Tampering {
	return edit(text, func(e swtpm.Event) []swtpm.Event { return append(slices.Clone(more), e) })
}

// AddArgument appends an argument to the kernel's command line.
func AddArgument(argument string) Tampering {
	const label = "kernel_cmdline: "
	return edit(label, func(e swtpm.Event) []swtpm.Event {
		line := strings.TrimSuffix(e.Data[len(label):], "\x00") + " " + argument
		return []swtpm.Event{Measure(8, label+line, line)}
	})
}

func edit(text string, change func(swtpm.Event) []swtpm.Event) Tampering {
	return func(events []swtpm.Event) []swtpm.Event {
		i := slices.IndexFunc(events, func(e swtpm.Event) bool { return strings.HasPrefix(e.Data, text) })
		return slices.Concat(events[:i], change(events[i]), events[i+1:])
	}
}
