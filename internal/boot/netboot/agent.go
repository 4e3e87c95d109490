package netboot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/lib/httpcoding"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// serveAgent sends the agent to a first stage that did not get it from other nodes. The transfer takes a slot of the
// boot queue.
func (s *Server) serveAgent(w http.ResponseWriter, r *http.Request) {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	archives := s.bootFilesOf(s.cfg.State()).agents[digest]
	if len(archives) == 0 {
		http.Error(w, fmt.Sprintf("agent %s: no image boots with it", digest.Short()), http.StatusNotFound)
		return
	}
	compressed := httpcoding.AcceptsGzip(r.Header.Get("Accept-Encoding"))
	agent, err := s.agents.get(agentKey{digest, compressed}, archives, s.cache)
	if err != nil {
		s.logCannotBoot("agent", fmt.Errorf("agent %s: %w", digest.Short(), err))
		http.Error(w, "this controller cannot read the agent; its log says why", http.StatusInternalServerError)
		return
	}
	rw, client := w.(*responseWriter), addrPortOf(r.RemoteAddr)
	mac, known := s.machines.machineAt(s.cfg.State(), client.Addr())
	if known && isPrivileged(client) && r.Method == http.MethodGet { // any user can ask, and must not take slots
		defer s.booting.release(mac)
		rw.onProgress = func() { s.transferProgressed(mac) }
		if place, sleep := s.queueForAgent(r.Context(), mac); place > 0 {
			// First stages that do not accept gzip do not know Retry-After either.
			if compressed || !s.holdForAgent(r.Context(), rw, mac, agent) {
				w.Header().Set("Retry-After", strconv.Itoa(sleep))
				w.Header().Set(fleet.QueuePlaceHeader, strconv.Itoa(place))
				http.Error(w, fmt.Sprintf("number %d in the queue; ask again", place), http.StatusServiceUnavailable)
			}
			return
		}
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Vary", "Accept-Encoding")
	if compressed {
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("Content-Length", strconv.Itoa(len(agent))) // http.ServeContent omits it with an encoding
	}
	rw.serveContent(r, newMemoryReader(agent))
}

// queueForAgent is bootQueue.admitForAgent, and shows in the machine's timeline that it waits.
func (s *Server) queueForAgent(ctx context.Context, mac fleet.MAC) (place, sleep int) {
	if place, sleep = s.booting.admitForAgent(ctx, mac); place > 0 {
		detail := "queued for the agent at " + s.cfg.Self.ID + ": many machines boot at once"
		s.cfg.Observer.RecordPhase(mac, fleet.PhaseInitramfs, detail)
		s.cfg.Observer.RecordTransferProgress(mac)
	}
	return place, sleep
}

// maxHeld is how many requests holdForAgent keeps open. The other connections are left to machines that have a slot.
const maxHeld = maxConnections / 2

// holdForAgent keeps a request open until its machine has a slot, and then sends the agent. It returns false, and has
// sent nothing, if it cannot hold the request.
//
// It is for first stages of earlier releases, which reboot after six refusals and hang up after 10 s without a byte. So
// the response begins at once, and its last header field grows by a dot every few seconds. They wait for ten minutes
// that way, and read lines of up to 4,096 bytes.
func (s *Server) holdForAgent(ctx context.Context, w *responseWriter, mac fleet.MAC, agent []byte) bool {
	defer s.held.Add(-1)
	if s.held.Add(1) > maxHeld {
		return false
	}
	conn, _, err := w.control.Hijack()
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // the HTTP server does not close what was hijacked
	w.ResponseWriter = hijackedWriter{w.ResponseWriter, conn}
	w.control = http.NewResponseController(w.ResponseWriter)

	_, err = fmt.Fprintf(w, "HTTP/1.0 200 OK\r\nContent-Length: %d\r\nSamara-Queued: ", len(agent))
	for err == nil {
		place, sleep := s.queueForAgent(ctx, mac)
		if place == 0 {
			// A machine that does not receive it asks again.
			if _, err = io.WriteString(w, "\r\n\r\n"); err == nil {
				_, _ = io.CopyN(w, newMemoryReader(agent), int64(len(agent)))
			}
			break
		}
		if _, err = io.WriteString(w, "."); err == nil {
			err = retry.Sleep(ctx, min(time.Duration(sleep)*time.Second, admissionWait))
		}
	}
	return true
}

// A hijackedWriter writes to the connection of a response, without adding a header.
type hijackedWriter struct {
	http.ResponseWriter
	net.Conn
}

// Write implements io.Writer.
func (w hijackedWriter) Write(p []byte) (int, error) { return w.Conn.Write(p) }

const (
	maxAgents  = 8               // that are cached: of two releases, for two architectures, in two encodings
	agentRetry = 5 * time.Second // after which one that could not be read is tried again
)

// An agentCache keeps the agents that were asked for, as they are sent. The zero value is empty.
type agentCache struct {
	mu     sync.Mutex
	agents map[agentKey]cachedAgent
}

type agentKey struct {
	digest     fleet.Digest
	compressed bool // with gzip
}

type cachedAgent struct {
	program []byte
	err     error
	at      time.Time
}

// get returns an agent from the first of the initramfs with it that can be read. It extracts one at a time.
func (c *agentCache) get(key agentKey, archives []fleet.Blob, files *bootFileCache) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a, cached := c.agents[key]
	if cached && (a.err == nil || time.Since(a.at) < agentRetry) {
		return a.program, a.err
	}
	for _, b := range archives {
		var archive []byte
		if archive, a.err = files.readBlob(b.Digest, b.Size); a.err == nil {
			a.program, a.err = initramfs.ExtractAgent(archive)
			break
		}
	}
	if a.err == nil && key.compressed {
		a.program, a.err = compressAgent(a.program)
	}
	if c.agents == nil || !cached && len(c.agents) == maxAgents {
		c.agents = map[agentKey]cachedAgent{}
	}
	a.at = time.Now()
	c.agents[key] = a
	return a.program, a.err
}

// compressAgent returns a program in gzip's format. Machines wait for it, so it does not use the slow levels.
func compressAgent(program []byte) ([]byte, error) {
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	_, err := z.Write(program)
	err = errors.Join(err, z.Close())
	return bytes.Clone(compressed.Bytes()), err // without the buffer's spare capacity
}
