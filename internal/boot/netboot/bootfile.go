package netboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/boot/bootline"
)

// bootFiles are the blobs that machines without a certificate may fetch: the kernel and initramfs of every image
// version. They are collected once per revision.
type bootFiles struct {
	files  map[fleet.Digest]bootFile
	agents map[fleet.Digest][]fleet.Blob // the initramfs that hold each agent
}

// A bootFile is a kernel or an initramfs.
type bootFile struct {
	fleet.Blob
	phase fleet.Phase // PhaseKernel or PhaseInitramfs
}

// bootFile returns the boot file with that digest, or false if no image boots with it.
func (s *Server) bootFile(state fleet.State, d fleet.Digest) (bootFile, bool) {
	f, ok := s.bootFilesOf(state).files[d]
	return f, ok
}

func (s *Server) bootFilesOf(state fleet.State) bootFiles {
	return s.bootFiles.Get(state.Revision(), func() bootFiles {
		b := bootFiles{map[fleet.Digest]bootFile{}, map[fleet.Digest][]fleet.Blob{}}
		for image := range state.Images() {
			for _, version := range image.Versions {
				for _, v := range version.ByKernel() {
					b.files[v.Kernel.Digest] = bootFile{v.Kernel, fleet.PhaseKernel}
					b.files[v.Initramfs.Digest] = bootFile{v.Initramfs, fleet.PhaseInitramfs}
					b.agents[v.Agent] = append(b.agents[v.Agent], v.Initramfs)
				}
			}
		}
		s.cache.retain(b.files)
		return b
	})
}

// missingBlob returns the first of a version's kernel and initramfs that this controller cannot open, and why. It
// loads the others into the cache, since the machine fetches them next.
func (s *Server) missingBlob(v fleet.ImageVersion) (fleet.Digest, error) {
	for _, want := range []fleet.Blob{v.Kernel, v.Initramfs} {
		b, err := s.cfg.Blob(want.Digest)
		if err != nil {
			return want.Digest, err
		}
		_ = b.Close()
		s.cache.load(want)
	}
	return fleet.Digest{}, nil
}

// A variant is the form in which a boot file is sent. The zero value is the blob itself.
type variant struct {
	packed bool // the kernel as it is in the image: see secureboot.Chain

	partial bool   // only some parts of the initramfs
	card    string // whose driver is wanted; "" for those of all cards

	disks, links, agent bool
}

// variantOf returns the variant for GRUB, which cannot name its network card.
func variantOf(p bootline.Parts) variant {
	return variant{partial: !p.Whole, disks: p.Disks, links: p.Links, agent: p.Agent}
}

// path returns the path of a variant for GRUB. It has no query, since it is also for TFTP.
func (v variant) path(b fleet.Blob) string {
	var words []string
	for word, on := range map[string]bool{
		"packed": v.packed, "net": v.partial, "disks": v.disks, "links": v.links, "agent": v.agent,
	} {
		if on {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	return path.Join("/blob", b.Digest.String(), strings.Join(words, "-"))
}

// parseBlobPath reads what variant.path returns.
func parseBlobPath(name string) (_ fleet.Digest, _ variant, ok bool) {
	name, ok = strings.CutPrefix(name, "/blob/")
	digest, form, _ := strings.Cut(name, "/")
	d, err := fleet.ParseDigest(digest)
	return d, parseVariant(form), ok && err == nil
}

// hasBootFile reports whether this controller can send the file at such a path.
func (s *Server) hasBootFile(name string) bool {
	d, _, _ := parseBlobPath(name)
	if _, ok := s.bootFile(s.cfg.State(), d); !ok {
		return false
	}
	b, err := s.cfg.Blob(d)
	return err == nil && b.Close() == nil
}

// parseVariant reads what follows the digest in a path.
func parseVariant(text string) variant {
	has := func(word string) bool { return slices.Contains(strings.Split(text, "-"), word) }
	return variant{
		packed: has("packed"), partial: has("net"), disks: has("disks"), links: has("links"), agent: has("agent"),
	}
}

// pciCard returns the vendor and the device of a PCI network card, as 8 hexadecimal digits, from its bus ID in
// iPXE's words: 01-80-86-10-0e. It returns "" for another bus.
func pciCard(busID string) string {
	if card, ok := strings.CutPrefix(strings.ReplaceAll(busID, "-", ""), "01"); ok && len(card) == 8 {
		return card
	}
	return ""
}

// of returns the variant of a blob.
func (v variant) of(file *memoryFile) *memoryReader {
	r := newMemoryReader(v.partsOf(file.data)...)
	r.file = file
	return r
}

// partsOf returns the slices of a blob that the variant consists of.
func (v variant) partsOf(blob []byte) [][]byte {
	if !v.partial {
		return [][]byte{blob}
	}
	parts := initramfs.Select(blob, v.card, v.agent)
	if v.disks {
		parts = append(parts, initramfs.SelectDisks(blob)...)
	}
	if v.links {
		parts = append(parts, initramfs.SelectLinks(blob)...)
	}
	return parts
}

// A transfer is a boot file on its way to a client, by HTTP or TFTP.
type transfer struct {
	server *Server
	file   bootFile
	client netip.Addr
	mac    fleet.MAC
	known  bool // the client is the machine with mac

	content io.ReadSeeker
	blob    Blob       // nil unless content reads the store
	stored  blobReader // of blob
}

// A missingError is a reason for a client why there is no such boot file.
type missingError string

func (e missingError) Error() string { return string(e) }
func (missingError) Unwrap() error   { return fs.ErrNotExist }

// openTransfer opens a boot file. Its error is for the client, and wraps fs.ErrNotExist unless the store fails. The
// caller must end the transfer.
func (s *Server) openTransfer(ctx context.Context, client netip.Addr, d fleet.Digest, v variant) (*transfer, error) {
	state := s.cfg.State()
	file, ok := s.bootFile(state, d)
	if !ok {
		s.warnNotServed(client, fleet.PhaseKernel, "asks for the kernel of an image that was deleted meanwhile; restart it")
		return nil, missingError("blob " + d.Short() + ": no image boots with it")
	}
	t := &transfer{server: s, file: file, client: client}
	if t.mac, t.known = s.machines.machineAt(state, client); t.known {
		s.booting.extend(t.mac)
	}
	if t.stored.err = t.open(ctx, v); t.stored.err == nil {
		return t, nil
	}
	t.end(false, 0, nil)
	if errors.Is(t.stored.err, fs.ErrNotExist) {
		return nil, missingError("blob " + d.Short() + ": this controller does not have it")
	}
	return nil, fmt.Errorf("blob %s: this controller cannot read it; its log says why", d.Short())
}

// open sets the content: from the cache, or else the whole blob from the store.
func (t *transfer) open(ctx context.Context, v variant) error {
	s := t.server
	if v.packed {
		plan, _ := s.cfg.State().PlanFor(t.mac, "arm64")
		if chain, _ := s.chainOf(ctx, plan); plan.Version.Kernel == t.file.Blob && chain.Kernel.Data != nil {
			t.content = newMemoryReader(chain.Kernel.Data)
			return nil
		}
		return fs.ErrNotExist
	}
	if data := s.cache.read(ctx, t.file.Blob); data != nil {
		t.content = v.of(data)
		return nil
	}
	b, err := s.cfg.Blob(t.file.Digest)
	if err == nil {
		t.blob, t.stored.ReadSeeker, t.content = b, io.NewSectionReader(b, 0, b.Size()), &t.stored
	}
	return err
}

func (t *transfer) progressed() {
	if t.known {
		t.server.transferProgressed(t.mac)
	}
}

// transferProgressed keeps the slot of a machine, and keeps its boot from counting as stuck.
func (s *Server) transferProgressed(mac fleet.MAC) {
	s.booting.extend(mac)
	s.cfg.Observer.RecordTransferProgress(mac)
}

// end records the outcome. complete reports whether the last byte was sent, and broken is the error of the network.
func (t *transfer) end(complete bool, sent int64, broken error) {
	s, phase := t.server, t.file.phase
	if t.blob != nil {
		_ = t.blob.Close() // it was only read
	}
	if t.known && (phase == fleet.PhaseInitramfs || !complete) {
		s.booting.release(t.mac)
	}
	switch err := t.stored.err; {
	case err != nil:
		if !errors.Is(err, fs.ErrNotExist) {
			s.cfg.Logger.Error("cannot read boot file", "blob", t.file.Digest, "from", t.client, "err", err)
		}
		s.warnNotServed(t.client, phase, fmt.Sprintf("does not get its %s from controller %s, which has no good copy of it; "+
			"samara controller list shows what each controller lacks", phase, s.cfg.Self.ID))
	case t.known && complete:
		s.machines.phaseReached(t.mac, phase, fmt.Sprintf("blob %s, %.1f MB", t.file.Digest.Short(), float64(sent)/1e6))
	case broken != nil:
		s.transferFailed(t.client, phase, "its "+string(phase), broken)
	}
}

// A blobReader reads a blob for one response and keeps the error that ended it.
type blobReader struct {
	io.ReadSeeker
	err error
}

// Read implements io.Reader.
func (b *blobReader) Read(p []byte) (int, error) {
	n, err := b.ReadSeeker.Read(p)
	if err != nil && err != io.EOF {
		b.err = err
	}
	return n, err
}
