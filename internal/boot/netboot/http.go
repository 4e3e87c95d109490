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
	"github.com/samara-hpc/samara/internal/boot/grub"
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
	mux.HandleFunc("GET /blob/{digest}/{variant}", s.serveBlob)
	mux.HandleFunc("GET "+fleet.AgentProgramPath+"{digest}", s.serveAgent)
	mux.HandleFunc("GET /loader/{name}", s.serveLoader)
	for _, dir := range []string{grub.Dir, grub.StaleDir, "grub"} { // the last is built into Debian's GRUB
		mux.HandleFunc("GET /"+dir+"/", s.serveSecure)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.counters.http.Add(1)
		rw := &responseWriter{ResponseWriter: w, control: http.NewResponseController(w)}
		if clean := cleanPath(r.URL.Path); strings.HasPrefix(clean, "/"+grub.Dir+"/") { // shim follows no redirect
			r.URL.Path, r.URL.RawPath = clean, ""
		}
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
	if s.httpListener.nearlyFull() {
		w.Header().Set("Connection", "close") // others wait for a connection
	}
	v := parseVariant(r.PathValue("variant"))
	if q := r.URL.Query(); q.Has("card") {
		v = variant{
			partial: true, card: pciCard(q.Get("card")), agent: q.Get("agent") != "no",
			disks: q.Get("disks") == "yes", links: q.Get("links") == "yes",
		}
	}
	t, err := s.openTransfer(r.Context(), addressOf(r.RemoteAddr), digest, v)
	if err != nil {
		status := http.StatusInternalServerError
		if errors.Is(err, fs.ErrNotExist) {
			status = http.StatusNotFound
		}
		http.Error(w, err.Error(), status)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	if v == (variant{}) {
		setImmutable(w.Header(), digest)
	}
	rw := w.(*responseWriter)
	rw.onProgress = t.progressed
	// After an error of the store fewer bytes than announced are sent, so net/http closes the connection.
	complete := rw.serveContent(r, t.content)
	if t.stored.err != nil {
		s.counters.httpFailed.Add(1)
	}
	t.end(complete, rw.sent, rw.err)
}

// setImmutable sets the header fields of a blob, whose bytes never change.
func setImmutable(header http.Header, d fleet.Digest) {
	header.Set("ETag", `"`+d.String()+`"`)
	header.Set("Cache-Control", "public, max-age=31536000, immutable")
}

// serveSecure serves shim, GRUB and GRUB's scripts.
func (s *Server) serveSecure(w http.ResponseWriter, r *http.Request) {
	client := addressOf(r.RemoteAddr)
	f, err := s.secureFile(r.Context(), client, r.URL.Path, grub.HTTP)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	if f.loader != "" {
		w.Header().Set("Content-Type", "application/efi")
	}
	if w.(*responseWriter).serveContent(r, newMemoryReader(f.data)) {
		s.loaderSent(f, client, grub.HTTP)
	}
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
	return w.send(func() (int, error) { return w.ResponseWriter.Write(p) })
}

// writeFrom is Write for a slice that r has returned.
func (w *responseWriter) writeFrom(r *memoryReader, p []byte) (int, error) {
	if r.file == nil {
		return w.Write(p)
	}
	return w.send(func() (int, error) {
		n, err := io.Copy(w.ResponseWriter, r.file.section(p)) // by limitedConn.ReadFrom
		return int(n), err
	})
}

// send calls write with a new deadline, and counts what it has written.
func (w *responseWriter) send(write func() (int, error)) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	if err := w.control.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	n, err := write()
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

// ReadFrom implements io.ReaderFrom, by which http.ServeContent copies. Cached files need no buffer in between.
func (w *responseWriter) ReadFrom(src io.Reader) (written int64, err error) {
	if l, ok := src.(*io.LimitedReader); ok {
		if r, ok := l.R.(*memoryReader); ok {
			for err == nil {
				p := r.next(min(writeSize, l.N-written))
				if len(p) == 0 {
					break
				}
				var n int
				n, err = w.writeFrom(r, p)
				written += int64(n)
			}
			return written, err
		}
	}
	return io.Copy(struct{ io.Writer }{w}, src) // by Write alone
}

// Unwrap lets http.ResponseController find the connection.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
