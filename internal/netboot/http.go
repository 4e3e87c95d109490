package netboot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
)

// Bounds of the HTTP service. A response may take as long as it makes progress: each write has writeTimeout.
const (
	maxConnections          = 4096
	maxConnectionsPerClient = 64
	maxHeader               = 16 << 10 // bytes
	headerTimeout           = 10 * time.Second
	idleTimeout             = 30 * time.Second
	writeTimeout            = 60 * time.Second
	shutdownTimeout         = 5 * time.Second
)

// handler serves the boot routes.
func (s *Server) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /boot/{mac}", s.serveScript)
	mux.HandleFunc("POST /boot/{mac}", s.serveReport)
	mux.HandleFunc("GET /blob/{digest}", s.serveBlob)
	mux.HandleFunc("GET "+fleet.AgentProgramPath+"{digest}", s.serveAgent)
	mux.HandleFunc("GET /loader/{name}", s.serveLoader)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.counters.http.Add(1)
		rw := &responseWriter{ResponseWriter: w, control: http.NewResponseController(w)}
		mux.ServeHTTP(rw, r)
		queued := rw.status == http.StatusServiceUnavailable
		if rw.status >= http.StatusBadRequest && !queued {
			s.counters.httpFailed.Add(1)
			s.cfg.Logger.Debug("boot HTTP request failed", "from", r.RemoteAddr, "path", r.URL.Path, "status", rw.status)
		}
	})
}

// serveHTTP serves until ctx ends, then gives responses shutdownTimeout to finish. It closes l.
func (s *Server) serveHTTP(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler: s.handler(), ReadHeaderTimeout: headerTimeout, ReadTimeout: headerTimeout, WriteTimeout: writeTimeout,
		IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader, BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
	ended := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(ended)
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		if server.Shutdown(grace) != nil {
			_ = server.Close()
		}
	})
	err := server.Serve(l)
	if stop() {
		_ = server.Close()
	} else {
		<-ended
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// serveBlob serves a kernel or an initramfs.
func (s *Server) serveBlob(w http.ResponseWriter, r *http.Request) {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	state, client := s.cfg.State(), addressOf(r.RemoteAddr)
	file, ok := s.bootFile(state, digest)
	if !ok {
		http.Error(w, fmt.Sprintf("blob %s: no image boots with it", digest.Short()), http.StatusNotFound)
		s.warnNotServed(client, fleet.PhaseKernel, "asks for the kernel of an image that was deleted meanwhile; restart it")
		return
	}
	if l, ok := s.httpListener.(*limitedListener); ok && l.nearlyFull() {
		w.Header().Set("Connection", "close") // others wait for a connection
	}
	mac, known := s.machines.machineAt(state, client)
	rw := w.(*responseWriter)
	if known {
		s.booting.extend(mac)
		rw.onProgress = func() { s.transferProgressed(mac) }
	}
	complete, err := s.sendBlob(rw, r, file.Blob)
	if known && (file.phase == fleet.PhaseInitramfs || !complete) {
		s.booting.release(mac)
	}
	switch {
	case err != nil:
		s.warnNotServed(client, file.phase, fmt.Sprintf("does not get its %s from controller %s, which has no good copy of it; samara controller list shows what each controller lacks", file.phase, s.cfg.Self.ID))
	case known && complete:
		s.machines.phaseReached(mac, file.phase, fmt.Sprintf("blob %s, %.1f MB", digest.Short(), float64(rw.sent)/1e6))
	case rw.err != nil:
		s.transferFailed(client, file.phase, "its "+string(file.phase), rw.err)
	}
}

// transferProgressed keeps the slot of a machine, and keeps its boot from counting as stuck.
func (s *Server) transferProgressed(mac fleet.MAC) {
	s.booting.extend(mac)
	s.cfg.Observer.RecordTransferProgress(mac)
}

// sendBlob answers with a blob, from the cache or from the store. complete reports whether its last byte was sent; the error is
// the store's.
func (s *Server) sendBlob(w *responseWriter, r *http.Request, file fleet.Blob) (complete bool, err error) {
	header := w.Header()
	header.Set("Content-Type", "application/octet-stream")
	if data := s.cache.read(r.Context(), file); data != nil {
		if query := r.URL.Query(); query.Has("card") {
			parts := initramfs.Select(data, pciCard(query.Get("card")), query.Get("agent") != "no")
			if query.Get("disks") == "yes" {
				parts = append(parts, initramfs.SelectDisks(data)...)
			}
			return w.serveContent(r, newMemoryReader(parts...)), nil
		}
		setImmutable(header, file.Digest)
		return w.serveContent(r, newMemoryReader(data)), nil
	}
	b, err := s.cfg.Blob(file.Digest)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		http.Error(w, fmt.Sprintf("blob %s: this controller does not have it", file.Digest.Short()), http.StatusNotFound)
		return false, err
	case err != nil:
		s.cfg.Logger.Error("cannot open boot file", "blob", file.Digest, "err", err)
		http.Error(w, fmt.Sprintf("blob %s: this controller cannot read it; its log says why", file.Digest.Short()), http.StatusInternalServerError)
		return false, err
	}
	defer b.Close()
	setImmutable(header, file.Digest)
	content := &blobReader{ReadSeeker: io.NewSectionReader(b, 0, b.Size())}
	complete = w.serveContent(r, content)
	if content.err != nil {
		// Fewer bytes than announced were sent, so net/http closes the connection and the client sees the failure.
		s.counters.httpFailed.Add(1)
		s.cfg.Logger.Error("cannot read boot file", "blob", file.Digest, "from", r.RemoteAddr, "err", content.err)
	}
	return complete, content.err
}

// pciCard returns the vendor and the device of a PCI network card, as 8 hexadecimal digits, from its bus ID in iPXE's words: 01-80-86-10-0e.
// It returns "" for another bus.
func pciCard(busID string) string {
	if card, ok := strings.CutPrefix(strings.ReplaceAll(busID, "-", ""), "01"); ok && len(card) == 8 {
		return card
	}
	return ""
}

// setImmutable sets the header fields of a blob, whose bytes never change.
func setImmutable(header http.Header, d fleet.Digest) {
	header.Set("ETag", `"`+d.String()+`"`)
	header.Set("Cache-Control", "public, max-age=31536000, immutable")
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

// serveLoader serves the files that TFTP has, to firmware that boots by HTTP.
func (s *Server) serveLoader(w http.ResponseWriter, r *http.Request) {
	client := addressOf(r.RemoteAddr)
	name, data, err := s.resolve(client, r.PathValue("name"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		s.warnNotServed(client, fleet.PhaseLoader, fmt.Sprintf("asks by HTTP for the loader %.100q, which this controller does not have", r.PathValue("name")))
		return
	}
	switch {
	case name == autoexecScript:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	case strings.HasSuffix(name, ".efi"):
		w.Header().Set("Content-Type", "application/efi") // UEFI 2.10, 24.7.2.1
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
	}
	complete := w.(*responseWriter).serveContent(r, bytes.NewReader(data))
	if mac, known := s.machines.machineAt(s.cfg.State(), client); known && complete && name != autoexecScript {
		s.machines.phaseReached(mac, fleet.PhaseLoader, name+" by HTTP")
	}
}

// A responseWriter counts a response, and extends its deadline at each write.
type responseWriter struct {
	http.ResponseWriter
	control    *http.ResponseController
	status     int
	sent       int64
	err        error
	onProgress func()    // called every progressInterval while bytes are sent; may be nil
	reported   time.Time // of the last call, or of the first byte
}

// progressInterval is how often a transfer in progress is reported to the observer.
const progressInterval = 10 * time.Second

// serveContent answers a GET or HEAD request, for ranges too, and reports whether the last byte of content was sent.
func (w *responseWriter) serveContent(r *http.Request, content io.ReadSeeker) bool {
	size, _ := content.Seek(0, io.SeekEnd)
	_, _ = content.Seek(0, io.SeekStart)
	http.ServeContent(w, r, "", time.Time{}, content)
	end, err := content.Seek(0, io.SeekCurrent)
	return err == nil && w.err == nil && w.sent > 0 && end == size
}

// WriteHeader implements http.ResponseWriter.
func (w *responseWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *responseWriter) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	if err := w.control.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	n, err := w.ResponseWriter.Write(p)
	w.sent += int64(n)
	if err != nil {
		w.err = err
	}
	switch now := time.Now(); {
	case w.onProgress == nil || n == 0:
	case w.reported.IsZero():
		w.reported = now
	case now.Sub(w.reported) >= progressInterval:
		w.reported = now
		w.onProgress()
	}
	return n, err
}

// writeSize is how much of a cached file is written at once: larger writes were measured to be no faster, and a client that
// takes one in writeTimeout is slow, not gone.
const writeSize = 256 << 10

// ReadFrom implements io.ReaderFrom, by which http.ServeContent copies. Cached files are written without a copy, which was
// measured to be half as fast again as sendfile from a file in memory.
func (w *responseWriter) ReadFrom(src io.Reader) (written int64, err error) {
	if l, ok := src.(*io.LimitedReader); ok {
		if r, ok := l.R.(*memoryReader); ok {
			for err == nil {
				p := r.next(min(writeSize, l.N-written))
				if len(p) == 0 {
					break
				}
				var n int
				n, err = w.Write(p)
				written += int64(n)
			}
			return written, err
		}
	}
	return io.Copy(struct{ io.Writer }{w}, src) // by Write alone
}

// Unwrap lets http.ResponseController find the connection.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
