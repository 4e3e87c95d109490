package initramfs

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"

	"github.com/samara-hpc/samara/fleet"
)

// Programs are the static programs that boot the nodes of one architecture.
type Programs struct {
	Init  []byte // the first stage
	Agent []byte

	packedInit, packedAgent []byte // Unpack sets these to the compressed parts
}

// Digest returns the SHA-256 of the agent. It changes with the first stage, too, whose SHA-256 is the agent's build id.
func (p Programs) Digest() fleet.Digest { return sha256.Sum256(p.Agent) }

// Pack writes the two parts of an initramfs that hold the programs. Compressing them takes seconds and is the same for
// every image, so it is done once, when samara is built.
func (p Programs) Pack(w io.Writer) error {
	return writeParts(w, p.archives(), "zstd")
}

// Unpack returns the programs that Pack wrote. Build copies their compressed parts from packed, which must not change.
// It writes the same bytes as for programs that were never packed.
func Unpack(packed []byte) (Programs, error) {
	_, parts := splitParts(packed)
	if len(parts) != 2 {
		return Programs{}, errors.New("the packed programs are incomplete")
	}
	init, errInit := parts[0].extract(initFile)
	agent, errAgent := parts[1].extract(agentFile)
	if err := errors.Join(errInit, errAgent); err != nil {
		return Programs{}, err
	}
	return Programs{Init: init, Agent: agent, packedInit: parts[0].data, packedAgent: parts[1].data}, nil
}

// archives returns the archive of the first stage and that of the agent.
func (p Programs) archives() []archive {
	holding := func(cards []string, name string, program, packed []byte) archive {
		a := newArchive(cards, builder{}, func(b *builder) error { return b.writeFile(name, program, 0o755) })
		a.packed = packed
		return a
	}
	return []archive{
		holding(nil, initFile, p.Init, p.packedInit),
		holding([]string{agentPart}, agentFile, p.Agent, p.packedAgent),
	}
}

// isPacked reports whether a.packed is this archive in that compression.
func (a archive) isPacked(compression string) bool {
	if a.packed == nil || compressionOf(a.packed) != compression {
		return false
	}
	plain, err := decompress(nil, bytes.NewReader(a.packed), compression)
	return err == nil && a.writeTo(&comparer{want: plain}) == nil
}
