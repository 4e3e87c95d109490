package bootagent

// This file fetches the kernel and the initramfs for a kexec, and loads them. kexecshare.go sends them to other nodes.

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
)

// Limits on the download of a kernel or an initramfs.
const (
	// peerHeaderTimeout is short, because the peer may be off.
	peerHeaderTimeout = 3 * time.Second
	// peerWaitTimeout limits the wait for the first byte. The peer may still be fetching the file itself.
	peerWaitTimeout = 30 * time.Second
	// peerBodyTimeout is below peerWaitTimeout, so that this node leaves a slow peer before other nodes leave it.
	peerBodyTimeout = 15 * time.Second
	// peersTimeout limits the time for both files, from all peers together.
	peersTimeout = time.Minute
	// serverHeaderTimeout applies while there is another controller to ask, since other nodes may wait for this one.
	serverHeaderTimeout = 10 * time.Second
	// bootFileTimeout limits the time for one file from one source.
	bootFileTimeout = 2 * time.Minute
)

// fetchLimits are how long a server may take for the header of its response, then for the first byte of the file, and
// then for the rest.
type fetchLimits struct{ header, firstByte, rest time.Duration }

// kexecFiles are the kernel and the initramfs that the node was started with by a kexec, or that it starts next. Every
// node of an image version has the same ones, and controllers send them to anybody, so they hold no secret.
type kexecFiles struct {
	log        *slog.Logger
	session    *session
	seeding    *seeding
	memory     func() (total, available int64, err error)          // download.Memory, unless a test replaces it
	load       func(kernel, initramfs *os.File, line string) error // kexecLoad, unless a test replaces it
	peerLimits fetchLimits

	mu       sync.Mutex
	files    []*bootFile // the kernel and the initramfs, or none
	adopted  bool        // they are those of this boot, and loadKernel does not use them
	uploads  int         // the number of uploads in progress
	lastUsed time.Time   // when they were adopted, or the last upload ended
}

// A bootFile is a kernel or an initramfs in RAM.
type bootFile struct {
	fleet.Blob
	fetched chan struct{} // is closed once file does not change any more
	file    *os.File      // the verified contents, or nil if the download has failed
}

// path returns where nodes and controllers serve the file.
func (f *bootFile) path() string { return "/blob/" + f.Digest.String() }

// ReadAt implements io.ReaderAt. It waits for the download, so that a node passes on only what it has verified.
func (f *bootFile) ReadAt(b []byte, offset int64) (int, error) {
	<-f.fetched
	return f.file.ReadAt(b, offset) // a nil file returns an error
}

// loadKernel loads the kernel that the node boots next, to start it without the firmware. next is the response to
// request. It returns once the nodes that fetch the same files from this one have them, or after maxUploadDelay.
func (k *kexecFiles) loadKernel(ctx context.Context, request fleet.NextBootRequest, next fleet.NextBoot) error {
	files, isNew := k.expect(next) // first, since other nodes may come before the controller's answer does
	defer k.drop()
	answer := k.askForPeers(ctx, request)
	defer k.awaitUploads(ctx, time.Now().Add(answer.ShareFor))
	if isNew {
		next.Peers = answer.Peers
		if err := k.fetch(ctx, files, next); err != nil {
			return err
		}
	}
	initramfs := files[1].file
	if extended, err := k.extendInitramfs(files); err != nil {
		k.log.Info("the next boot will not send its kernel to other nodes", "err", err)
	} else {
		defer extended.Close()
		initramfs = extended
	}
	if err := k.load(files[0].file, initramfs, next.CommandLine); err != nil {
		return fmt.Errorf("load kernel: %w", err)
	}
	return nil
}

// expect returns the files of the next boot, and offers them to other nodes. They are new unless this boot has them.
func (k *kexecFiles) expect(next fleet.NextBoot) (files []*bootFile, isNew bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	isNew = !k.adopted || k.files[0].Blob != next.Kernel || k.files[1].Blob != next.Initramfs
	if isNew {
		k.closeFiles()
		for _, blob := range []fleet.Blob{next.Kernel, next.Initramfs} {
			k.files = append(k.files, &bootFile{Blob: blob, fetched: make(chan struct{})})
		}
	}
	k.adopted = false
	return k.files, isNew
}

// askForPeers repeats a request at the controller that all nodes ask, so that it knows who else is about to kexec.
// The answer has no peers if that fails, or if the controller is of an earlier release.
func (k *kexecFiles) askForPeers(ctx context.Context, request fleet.NextBootRequest) (answer fleet.NextBoot) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	request.WantPeers, request.Shares = true, k.seeding.canSend(minKexecUpload)
	err := k.session.client.Call(ctx, client.Request{
		Method:     http.MethodPost,
		Path:       fleet.AgentNextPath,
		Body:       request,
		Idempotent: true,
		AskAll:     true,
		Sorted:     true,
		MaxAnswer:  fleet.MaxAgentResponse,
	}, &answer)
	if err != nil {
		k.log.Warn("cannot ask which nodes have the next kernel, fetching it from controllers", "err", err)
	}
	return answer
}

// fetch downloads each file from the first source that sends what its digest says: the peers, and then the controllers.
// A peer that has failed is not asked again.
func (k *kexecFiles) fetch(ctx context.Context, files []*bootFile, next fleet.NextBoot) error {
	fromPeers, cancel := context.WithTimeout(ctx, peersTimeout)
	defer cancel()
	fetchOne := func(f *bootFile) error {
		for ; len(next.Peers) > 0; next.Peers = next.Peers[1:] {
			err := k.fetchFrom(fromPeers, "http://"+next.Peers[0].String(), f, k.peerLimits)
			if err == nil {
				return nil
			}
			k.log.Warn("cannot fetch a file for kexec from a node, trying the next source", "err", err)
		}
		failed := errors.New("no controller to fetch it from")
		for i, server := range next.Servers {
			limits := fetchLimits{bootFileTimeout, bootFileTimeout, bootFileTimeout}
			if i < len(next.Servers)-1 {
				limits.header = serverHeaderTimeout
			}
			err := k.fetchFrom(ctx, server, f, limits)
			if err == nil {
				return nil
			}
			failed = errors.Join(failed, err)
		}
		return failed
	}
	var failed error
	for i, f := range files {
		if failed == nil {
			if err := fetchOne(f); err != nil {
				failed = fmt.Errorf("%s: %w", bootFileNames()[i], err)
			}
		}
		close(f.fetched)
	}
	return failed
}

// fetchFrom downloads a file over plain HTTP into RAM, and verifies it.
func (k *kexecFiles) fetchFrom(ctx context.Context, server string, f *bootFile, limits fetchLimits) error {
	ctx, cancel := context.WithTimeout(ctx, bootFileTimeout)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	timer := time.AfterFunc(limits.header, func() { fail(errors.New("it is silent or too slow")) })
	defer timer.Stop()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, server+f.path(), nil)
	if err != nil {
		return err
	}
	// Unlike an http.Client, a transport follows no redirect, by which a peer could direct a request of root.
	transport := http.Transport{DialContext: k.session.dial, DisableKeepAlives: true, DisableCompression: true}
	defer transport.CloseIdleConnections() // also ends a dial
	response, err := transport.RoundTrip(r)
	if err != nil {
		return fmt.Errorf("%s: %w", r.URL, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: HTTP status %d", r.URL, response.StatusCode)
	}
	timer.Reset(limits.firstByte)
	body := bufio.NewReader(response.Body)
	_, _ = body.Peek(1) // Verify gets the error again
	timer.Reset(limits.rest)
	file, err := newFileInRAM(func(w io.Writer) error { return f.Verify(io.TeeReader(body, w)) })
	if err != nil {
		return fmt.Errorf("%s: %w", r.URL, err)
	}
	k.log.Info("fetched a file for kexec", "url", r.URL)
	f.file = file
	return nil
}

// newFileInRAM returns a file without a name, with what fill writes.
func newFileInRAM(fill func(io.Writer) error) (*os.File, error) {
	fd, err := unix.MemfdCreate("boot", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("memfd_create: %w", err)
	}
	f := os.NewFile(uintptr(fd), "a file for kexec")
	if err := fill(f); err != nil {
		_ = f.Close() // useless
		return nil, err
	}
	return f, nil
}
