package netboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/boot/tftp"
)

// openTFTP opens a file that a client asks for by TFTP: iPXE, or anything that shim and GRUB need.
func (s *Server) openTFTP(ctx context.Context, client netip.Addr, name string) (tftp.File, error) {
	if digest, v, ok := parseBlobPath(cleanPath(name)); ok {
		return s.openBlobForTFTP(ctx, client, digest, v)
	}
	if f, err := s.secureFile(ctx, client, name, grub.TFTP); err == nil {
		return tftp.File{Name: name, Content: newMemoryReader(f.data), Done: func(t tftp.Transfer) {
			if t.Err == nil {
				s.loaderSent(f, client, grub.TFTP)
			} else if f.loader != "" && t.Bytes > 0 {
				s.transferFailed(client, fleet.PhaseLoader, f.loader+" by TFTP", t.Err)
			}
		}}, nil
	}
	state := s.cfg.State()
	mac, isMachine := s.machines.machineAt(state, client)
	known, data, err := s.resolve(client, name)
	if n, _ := state.NodeByMAC(mac); err != nil && !state.UsesSecureBoot(n) {
		s.warnNotServed(client, fleet.PhaseLoader, fmt.Sprintf("asks by TFTP for %.100q, which no controller has: "+
			"does another DHCP server, or a setting of its firmware, name that file?", name))
	}
	return tftp.File{Name: known, Content: newMemoryReader(data), Done: func(t tftp.Transfer) {
		switch {
		case errors.Is(t.Err, tftp.ErrBusy): // the client's address may be made up
		case t.Err != nil:
			s.transferFailed(client, fleet.PhaseLoader, known+" by TFTP", t.Err)
		case isMachine && known != autoexecScript:
			s.machines.phaseReached(mac, fleet.PhaseLoader, known+" by TFTP")
		}
	}}, err
}

// openBlobForTFTP opens a kernel or an initramfs for a GRUB without HTTP.
func (s *Server) openBlobForTFTP(ctx context.Context, client netip.Addr, d fleet.Digest, v variant) (tftp.File, error) {
	t, err := s.openTransfer(ctx, client, d, v)
	if err != nil {
		return tftp.File{}, missingError(err.Error()) // so that GRUB gets an answer, and asks the next controller
	}
	content := &progressReader{t.content, t.progressed, time.Now()}
	return tftp.File{Name: d.Short(), Content: content, Done: func(o tftp.Transfer) {
		if o.Bytes == 0 { // GRUB has repeated its request, and takes the other answer: it keeps its slot
			t.known, o.Err = false, nil
		}
		t.end(o.Err == nil, o.Bytes, o.Err)
	}}, nil
}

// A progressReader calls report every progressInterval while it is read.
type progressReader struct {
	io.ReadSeeker
	report   func()
	reported time.Time
}

// Read implements io.Reader.
func (r *progressReader) Read(p []byte) (int, error) {
	if time.Since(r.reported) >= progressInterval {
		r.reported = time.Now()
		r.report()
	}
	return r.ReadSeeker.Read(p)
}

// countTFTP counts a request.
func (s *Server) countTFTP(t tftp.Transfer) {
	if t.Err == nil {
		s.counters.tftp.Add(1)
		return
	}
	s.counters.tftpFailed.Add(1)
	s.cfg.Logger.Debug("TFTP transfer failed", "from", t.Client, "file", t.File, "err", t.Err)
}
