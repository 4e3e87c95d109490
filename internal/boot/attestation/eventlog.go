package attestation

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/go-attestation/attest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Registers by their use (TCG PC Client Platform Firmware Profile, 3.3.4; GRUB's manual, "Measured Boot").
const (
	pcrFirmware   = 0
	pcrOptionROMs = 2
	pcrPrograms   = 4
	pcrSecureBoot = 7
	pcrCommands   = 8
	pcrFiles      = 9
)

// chainOf returns fleet.Attestation.Chain.
func chainOf(r tpm.Registers) fleet.Digest {
	return sha256.Sum256(slices.Concat(r[pcrPrograms][:], r[pcrSecureBoot][:], r[pcrCommands][:], r[pcrFiles][:]))
}

// An eventLog has the events that lead to the values of the registers, by register.
//
// A quote proves only their digests and their order within a register. Their types and texts can be changed, and
// whatever was booted can append events. So it is not enough to find the expected events: each check accounts for all
// events of its register, and believes a text only if it has the event's digest.
type eventLog map[int][]event

type event struct {
	digest fleet.Digest
	data   []byte
}

// checkBoot returns an error unless the machine has started what controllers sent, under Secure Boot. It returns
// fleet.Firmware.Programs.
func checkBoot(e tpm.Evidence, open func(sealed string) (Ticket, error)) (programs int, err error) {
	log, err := replay(e)
	if err != nil {
		return 0, err
	}
	if !log.hasSecureBoot() {
		return 0, errors.New("Secure Boot is off; switch it on in the firmware's setup") //nolint:staticcheck // a name
	}
	if log.skipsValidation() {
		return 0, errors.New("shim checks no signatures, as after mokutil --disable-validation; boot the machine with " +
			"attestation log, run mokutil --enable-validation there, and confirm that on its screen at the next boot")
	}
	trace, measuresScripts, err := log.trace()
	if err != nil {
		return 0, err
	}
	t, err := open(trace.Ticket())
	if err != nil {
		return 0, err
	}
	if err = trace.Check(t.Boot); err == nil {
		err = log.checkFiles(t, trace.Scripts(t.Boot), measuresScripts)
	}
	if err == nil {
		programs, err = log.checkPrograms(t.Programs)
	}
	if err != nil {
		return 0, fmt.Errorf("%w%s", err, findIntruder)
	}
	return programs, nil
}

// The number of hash algorithms in the first event of a log. go-attestation goes through them all for each digest.
const (
	algorithmsOffset = 56
	maxAlgorithms    = 8
)

// replay verifies the event log against the registers of the chain. Firmware often gets the others wrong.
func replay(e tpm.Evidence) (eventLog, error) {
	const cure = "; if the next boot fails too, leave only the SHA-256 PCR bank on, or update the firmware"
	unreadable := func(reason string) (eventLog, error) {
		return nil, fmt.Errorf("its event log cannot be read (%.150s)%s", phrase.ASCII(reason, '?'), cure)
	}
	switch size := len(e.EventLog); {
	case e.LogFailure != "":
		return unreadable(e.LogFailure)
	case size < algorithmsOffset+4 || size > tpm.MaxEventLog:
		return unreadable(fmt.Sprintf("it has %d bytes", size))
	case binary.LittleEndian.Uint32(e.EventLog[algorithmsOffset:]) > maxAlgorithms:
		return unreadable("it is not in the format of TPM 2.0")
	}
	parsed, err := attest.ParseEventLog(e.EventLog)
	if err != nil {
		return unreadable("truncated or malformed: " + err.Error())
	}
	log, pcrs := eventLog{}, pcrsOf(e.PCRs)
	for _, i := range []int{pcrPrograms, pcrSecureBoot, pcrCommands, pcrFiles} {
		events, err := parsed.Verify(pcrs[i : i+1])
		if err != nil || len(events) == 0 && !e.PCRs[i].IsZero() { // Verify accepts any register that has no event
			return nil, fmt.Errorf("its event log is truncated or changed: it does not lead to PCR %d%s", i, cure)
		}
		for _, v := range events {
			log[i] = append(log[i], event{fleet.Digest(v.Digest), v.Data})
		}
	}
	return log, nil
}

// hasSecureBoot reports whether the firmware has measured the variable SecureBoot as 1. It does that before the
// separator, after which other programs run.
func (l eventLog) hasSecureBoot() bool {
	on := l.index(pcrSecureBoot, sha256.Sum256(variableOn(globalVendor, "SecureBoot")))
	isSeparator := func(e event) bool {
		return e.digest == sha256.Sum256([]byte{0, 0, 0, 0}) || e.digest == sha256.Sum256([]byte{255, 255, 255, 255})
	}
	return on >= 0 && on < slices.IndexFunc(l[pcrSecureBoot], isSeparator)
}

// skipsValidation reports whether shim has measured the variable MokSBState as 1. GRUB then loads unsigned modules,
// which could forge the rest of the log. Before 15.3, shim measures a byte of padding, too.
func (l eventLog) skipsValidation() bool {
	v := variableOn(shimVendor, "MokSBState")
	return l.index(pcrSecureBoot, sha256.Sum256(v)) >= 0 || l.index(pcrSecureBoot, sha256.Sum256(append(v, 0))) >= 0
}

// The vendors of UEFI variables, as encoded GUIDs.
const (
	globalVendor = "\x61\xdf\xe4\x8b\xca\x93\xd2\x11\xaa\x0d\x00\xe0\x98\x03\x2b\x8c" // EFI_GLOBAL_VARIABLE
	shimVendor   = "\x50\xab\x5d\x60\x46\xe0\x00\x43\xab\xb6\x3d\xd8\x10\xdd\x8b\x23" // SHIM_LOCK_GUID
)

// variableOn returns what is measured of a variable whose value is the byte 1: the profile's UEFI_VARIABLE_DATA.
func variableOn(vendor, name string) []byte {
	b := binary.LittleEndian.AppendUint64([]byte(vendor), uint64(len(name)))
	b = binary.LittleEndian.AppendUint64(b, 1)
	return append(append(b, utf16(name)...), 1)
}

// index returns the position of the first event with a digest in a register, or -1.
func (l eventLog) index(pcr int, d fleet.Digest) int {
	return slices.IndexFunc(l[pcr], func(e event) bool { return e.digest == d })
}

// utf16 encodes ASCII as UEFI does.
func utf16(text string) (b []byte) {
	for _, c := range []byte(text) {
		b = append(b, c, 0)
	}
	return b
}

// trace returns the strings that GRUB has measured. That of Enterprise Linux 8 measures commands with their final NUL,
// and no files but kernel and initramfs.
func (l eventLog) trace() (t grub.Trace, measuresScripts bool, err error) {
	measuresScripts = true
	for _, e := range l[pcrCommands] {
		_, text, _ := strings.Cut(strings.TrimRight(string(e.data), "\x00"), " ") // after a label such as grub_cmd:
		switch [sha256.Size]byte(e.digest) {
		case sha256.Sum256([]byte(text)):
		case sha256.Sum256([]byte(text + "\x00")):
			measuresScripts = false
		default:
			return nil, false, fmt.Errorf("the command %.100q in its event log is not what the TPM measured%s",
				text, findIntruder)
		}
		t = append(t, text)
	}
	if len(t) == 0 {
		return nil, false, errors.New("its boot loader has measured nothing: it is not GRUB, or lacks the module tpm; " +
			"boot it from a controller, with a newer GRUB in its image")
	}
	return t, measuresScripts, nil
}

// checkFiles returns an error unless GRUB has read the kernel and the initramfs of a ticket, and nothing that could be
// another initramfs.
func (l eventLog) checkFiles(t Ticket, scripts [][]byte, measuresScripts bool) error {
	// With Enterprise Linux 8 on arm64, only shim measures the kernel.
	if l.index(pcrFiles, t.Kernel) < 0 && (measuresScripts || l.index(pcrPrograms, t.Programs.Kernel) < 0) {
		return errors.New("the kernel is not the one that controllers sent")
	}
	if !slices.ContainsFunc(t.Initramfs, func(d fleet.Digest) bool { return l.index(pcrFiles, d) >= 0 }) {
		return errors.New("the initramfs is not the one that controllers sent")
	}
	known := map[fleet.Digest]bool{t.Kernel: true}
	for _, d := range t.Initramfs {
		known[d] = true
	}
	for _, s := range scripts {
		known[sha256.Sum256(s)] = true
	}
	for _, line := range t.Boot.CommandLines() { // since 6.1 Linux measures its load options here, with GRUB's padding
		for padding := range 4 {
			known[sha256.Sum256(utf16("BOOT_IMAGE="+line+strings.Repeat("\x00", padding)))] = true
		}
	}
	files := slices.DeleteFunc(slices.Clone(l[pcrFiles]), func(e event) bool {
		return e.digest == sha256.Sum256(nil) // as GRUB measures an HTTP error
	})
	// The first file is a configuration, which GRUB may open several times. Its commands are in the trace.
	for first := files[0].digest; measuresScripts && len(files) > 0 && files[0].digest == first; {
		files = files[1:]
	}
	// GRUB reads an initramfs only after a kernel, and any unknown file may be the kernel with another signature. So one
	// unknown file before the kernel does no harm, such as a second configuration.
	afterKernel := !measuresScripts
	for _, e := range files {
		if afterKernel && !known[e.digest] {
			return fmt.Errorf("GRUB read a file that no controller sent, or its transfer broke off: %.100q",
				bytes.TrimRight(e.data, "\x00"))
		}
		afterKernel = afterKernel || e.digest == t.Kernel || !known[e.digest]
	}
	return nil
}

// checkPrograms returns an error unless the machine has started the loaders of a ticket, and then nothing but its
// kernel. It returns how many other programs ran before: the firmware may have some of its own.
func (l eventLog) checkPrograms(p Programs) (others int, err error) {
	shim, loader, kernel := l.index(pcrPrograms, p.Shim), l.index(pcrPrograms, p.GRUB), l.index(pcrPrograms, p.Kernel)
	if shim < 0 || loader < shim || kernel >= 0 && kernel < loader {
		return 0, errors.New("shim or GRUB is not the one that controllers sent")
	}
	for i, e := range l[pcrPrograms] {
		switch {
		case slices.Contains([]fleet.Digest{p.Shim, p.GRUB, p.MokManager, p.Kernel}, e.digest):
		case len(e.data) <= 64 && e.digest == sha256.Sum256(e.data): // a separator or a note: no program is that short
		case i > loader: // shim also measures what it refuses, and the log does not prove that it has
			return 0, errors.New("a program that no controller sent was started after GRUB, or the kernel's transfer broke off")
		default:
			others++
		}
	}
	return others, nil
}
