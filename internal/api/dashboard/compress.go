package dashboard

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"net/http"
	"slices"

	"github.com/klauspost/compress/flate"

	"github.com/samara-hpc/samara/internal/lib/httpcoding"
)

// compressedRoutes returns the routes of the API whose answers are compressed, because they grow with the cluster.
//
// The length of a compressed answer tells an eavesdropper whether a text that they have put into it, such as a node's
// error, resembles a secret beside it (BREACH). So these routes must give every role the same answer, and thus no
// secret. The only exception is the problems in a line of the overview, which gzipWriter leaves uncompressed.
func compressedRoutes() []string {
	return []string{"GET /v1/overview", "GET /v1/table", "GET /v1/hardware", "GET /v1/hardware/outliers"}
}

// negotiateGzip reports whether the answer to r is to be compressed, and sets its headers accordingly.
func negotiateGzip(h http.Header, r *http.Request) bool {
	h.Set("Vary", "Accept-Encoding")
	accepted := httpcoding.AcceptsGzip(r.Header.Get("Accept-Encoding"))
	if accepted {
		h.Set("Content-Encoding", "gzip")
	}
	return accepted
}

// compressed compresses the answers of a handler that sets their status, and writes whole values of JSON.
func compressed(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if negotiateGzip(w.Header(), r) {
			z := &gzipWriter{ResponseWriter: w, pending: []byte(gzipHeader)}
			defer z.close()
			w = z
		}
		api.ServeHTTP(w, r)
	})
}

// gzipHeader has no name, no time and no operating system (RFC 1952, 2.3).
const gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"

// A gzipWriter compresses each write by itself. Unlike a gzip.Writer, it holds no memory between the lines of a
// stream, and can leave a part uncompressed.
type gzipWriter struct {
	http.ResponseWriter
	pending   []byte // precedes the next write
	crc, size uint32
}

// Unwrap lets an http.ResponseController flush and set deadlines.
func (z *gzipWriter) Unwrap() http.ResponseWriter { return z.ResponseWriter }

func (z *gzipWriter) WriteHeader(status int) {
	z.Header().Del("Content-Length")
	z.ResponseWriter.WriteHeader(status)
}

func (z *gzipWriter) Write(value []byte) (int, error) {
	out := bytes.NewBuffer(z.pending)
	z.pending, z.crc, z.size = nil, crc32.Update(z.crc, crc32.IEEETable, value), z.size+uint32(len(value))
	public, _, _ := bytes.Cut(value, []byte(`"problems":`))
	_ = flate.StatelessDeflate(out, public, false, nil) // a buffer takes everything; the output ends at a byte boundary
	for part := range slices.Chunk(value[len(public):], math.MaxUint16) {
		writeStored(out, part)
	}
	writeStored(out, nil) // some decoders hold their output back until an empty block
	if _, err := out.WriteTo(z.ResponseWriter); err != nil {
		return 0, err
	}
	return len(value), nil
}

// writeStored writes a block without compression (RFC 1951, 3.2.4).
func writeStored(out *bytes.Buffer, part []byte) {
	n := uint16(len(part))
	out.Write([]byte{0, byte(n), byte(n >> 8), byte(^n), byte(^n >> 8)})
	out.Write(part)
}

// close writes an empty last block and the trailer.
func (z *gzipWriter) close() {
	end := binary.LittleEndian.AppendUint32(append(z.pending, 1, 0, 0, 0xff, 0xff), z.crc)
	_, _ = z.ResponseWriter.Write(binary.LittleEndian.AppendUint32(end, z.size)) // the client may have gone
}
