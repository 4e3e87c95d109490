package initramfs

import (
	"bytes"
	"slices"
	"testing"
)

func packedPrograms(t *testing.T, p Programs) []byte {
	t.Helper()
	var packed bytes.Buffer
	must(t, p.Pack(&packed))
	return packed.Bytes()
}

func TestPackedProgramsMakeTheSameBytes(t *testing.T) {
	const withGzip = "4.18.0"
	plain := Programs{Init: []byte("the first stage"), Agent: bytes.Repeat([]byte("samara seeds "), 1<<16)}
	for name, change := range map[string]func(*Options){
		"as they are":           func(*Options) {},
		"a kernel without zstd": func(o *Options) { o.Release = withGzip },
		"another agent":         func(o *Options) { o.Agent = []byte("another agent") },
		"another first stage":   func(o *Options) { o.Init = []byte("the first stagE") },
	} {
		unpacked, err := Unpack(packedPrograms(t, plain))
		must(t, err)
		var built [2]bytes.Buffer
		for i, programs := range []Programs{plain, unpacked} {
			o := options(t, nil)
			o.Programs = programs
			change(&o)
			_, err := Build(&built[i], o)
			must(t, err)
		}
		if !bytes.Equal(built[0].Bytes(), built[1].Bytes()) {
			t.Errorf("%s: the initramfs of packed programs differs from that of plain ones", name)
		}
	}
}

func TestPackedProgramsAreNotCompressedAgain(t *testing.T) {
	programs, err := Unpack(packedPrograms(t, Programs{Init: []byte("the first stage"), Agent: []byte("the agent")}))
	must(t, err)
	parts, err := compressAll(programs.archives(), "zstd")
	must(t, err)
	if &parts[0].data[0] != &programs.packedInit[0] || &parts[1].data[0] != &programs.packedAgent[0] {
		t.Error("the parts are not the packed ones")
	}
}

func TestDamagedProgramsAreNotUnpacked(t *testing.T) {
	packed := packedPrograms(t, Programs{Init: []byte("the first stage"), Agent: []byte("the agent")})
	flipped := slices.Clone(packed)
	flipped[len(flipped)-20] ^= 1
	for name, damaged := range map[string][]byte{"empty": nil, "cut": packed[:len(packed)-1], "flipped": flipped} {
		if _, err := Unpack(damaged); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
