//go:build system

package image

import (
	"bytes"
	"crypto/sha256"
	"debug/pe"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/modules"
)

// efiProgram returns a program with sections, given as names and contents in turn. debug/pe must be able to read it.
func efiProgram(t *testing.T, sections ...string) string {
	t.Helper()
	const alignment = 512
	head := binary.LittleEndian.AppendUint32(append([]byte("MZ"), make([]byte, 0x3a)...), 0x40)
	head = append(head, "PE\x00\x00"...)
	add := func(v any) {
		var err error
		head, err = binary.Append(head, binary.LittleEndian, v)
		must(t, err)
	}
	optional := pe.OptionalHeader64{Magic: 0x20b, NumberOfRvaAndSizes: 16}
	add(pe.FileHeader{
		Machine:              pe.IMAGE_FILE_MACHINE_AMD64,
		NumberOfSections:     uint16(len(sections) / 2),
		SizeOfOptionalHeader: uint16(binary.Size(optional)),
	})
	add(optional)
	var body []byte
	for s := range slices.Chunk(sections, 2) {
		padded := append([]byte(s[1]), make([]byte, alignment-len(s[1])%alignment)...)
		h := pe.SectionHeader32{
			VirtualSize:      uint32(len(s[1])),
			SizeOfRawData:    uint32(len(padded)),
			PointerToRawData: uint32(2*alignment + len(body)),
		}
		copy(h.Name[:], s[0])
		add(h)
		body = append(body, padded...)
	}
	program := slices.Concat(head, make([]byte, 2*alignment-len(head)), body)
	_, err := pe.NewFile(bytes.NewReader(program))
	must(t, err)
	return string(program)
}

func TestKernelsInOtherFormsAndPlaces(t *testing.T) {
	const r, taken = testRelease, "the kernel is taken from the EFI program /"
	x86, arm := bzImage(r), arm64Image(r)
	nameless := arm[:128]
	unified := func(kernel []byte) string {
		return efiProgram(t, ".text", "stub", ".cmdline", "quiet", ".linux", string(kernel), ".initrd", "x", ".uname", r)
	}
	for name, c := range map[string]struct {
		text   string
		kernel []byte
		notes  []string
	}{
		"boot/vmlinuz-" + r:                          {unified(zboot("gzip", gzipped(t, arm))), arm, []string{taken}},
		"usr/lib/modules/" + r + "/vmlinuz-virt.efi": {unified(x86), x86, []string{taken}},
		"usr/lib/modules/" + r + "/vmlinuz":          {unified(gzipped(t, arm)), arm, []string{taken}},
		"boot/EFI/Linux/" + r + ".efi":               {unified(x86), x86, []string{taken}},
		"boot/efi/EFI/Linux/0a1b-" + r + "+3.efi":    {unified(arm), arm, []string{taken}},
		"efi/EFI/Linux/arch-linux.efi":               {unified(nameless), nameless, []string{taken}},
		"boot/kernel.efi-" + r:                       {unified(x86), x86, []string{taken}},
		"boot/efi/EFI/ubuntu/kernel.efi-" + r:        {unified(x86), x86, []string{taken}},
		"usr/lib/linux/efi/kernel.efi-" + r:          {unified(x86), x86, []string{taken}},
		"boot/0a1b/" + r + "/linux":                  {string(x86), x86, nil},
		"boot/Image-" + r + ".zst":                   {string(modules.Compress(t, "a.zst", arm)), arm, nil},
		"boot/Image-" + r + ".xz":                    {string(modules.Compress(t, "a.xz", arm)), arm, nil},
	} {
		t.Run(name, func(t *testing.T) {
			got, _ := importFiles(t, append(without(bootable(), "vmlinuz"), tarFile{name: name, text: c.text}), Options{})
			if k := got.Kernels; len(k) != 1 || k[0].Name != r || k[0].Kernel.Digest != sha256.Sum256(c.kernel) {
				t.Errorf("got %+v, want the kernel %s without what was around it", k, r)
			}
			wantWarnings(t, append(got.Warnings, got.Notes...), c.notes...)
		})
	}
}

func TestAPlainKernelComesBeforeAUnifiedOne(t *testing.T) {
	unified := efiProgram(t, ".linux", string(bzImage(testRelease))+"another")
	got, _ := importFiles(t, append(bootable(),
		tarFile{name: "boot/EFI/Linux/linux.efi", text: unified},
		tarFile{name: "boot/vmlinux-" + testRelease + ".gz", text: string(gzipped(t, []byte(noise(100))))},
		tarFile{name: "usr/lib/modules/" + testRelease + "/initramfs.img", text: "x"},
	), Options{})
	if k := got.Kernels; len(k) != 1 || k[0].Kernel.Digest != sha256.Sum256(bzImage(testRelease)) {
		t.Errorf("got %+v, want only the plain kernel", k)
	}
	wantWarnings(t, append(got.Warnings, got.Notes...), "/initramfs.img takes 1 MiB")
}

func TestEFIProgramsWithoutAKernelAreNamed(t *testing.T) {
	whole := efiProgram(t, ".linux", string(bzImage(testRelease)))
	for want, text := range map[string]string{
		"it is an EFI program without a kernel":      efiProgram(t, ".cmdline", "quiet"),
		"this EFI program ends within its section":   whole[:3000],
		"/boot/EFI/Linux/a.efi: it is no Linux kern": efiProgram(t, ".linux", "a text"),
	} {
		files := append(without(bootable(), "vmlinuz"), tarFile{name: "boot/EFI/Linux/a.efi", text: text})
		_, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, files)), Options{})
		wantOneLine(t, err, want)
	}
}
