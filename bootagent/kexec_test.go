package bootagent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/u-root/u-root/pkg/cpio"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/test/fakes/memnet"
)

// A bootPair is a kernel and an initramfs.
type bootPair struct{ kernel, initramfs string }

func somePair() bootPair { return bootPair{"a kernel.", "an initramfs.."} } // both need padding in an archive

func blobOf(content string) fleet.Blob {
	return fleet.Blob{Digest: sha256.Sum256([]byte(content)), Size: int64(len(content))}
}

func pathOf(content string) string { return "/blob/" + blobOf(content).Digest.String() }

func (p bootPair) next(servers ...string) fleet.NextBoot {
	return fleet.NextBoot{Kexec: true, Kernel: blobOf(p.kernel), Initramfs: blobOf(p.initramfs), Servers: servers}
}

// handler sends the files as the boot port of a controller does.
func (p bootPair) handler() http.HandlerFunc {
	files := map[string]string{pathOf(p.kernel): p.kernel, pathOf(p.initramfs): p.initramfs}
	return func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(files[r.URL.Path]))
	}
}

// loadInto returns a kexecLoad that wants these files. It unpacks what follows the initramfs into dir, as Linux does.
func (p bootPair) loadInto(dir string) func(kernel, initramfs *os.File, _ string) error {
	return func(kernel, initramfs *os.File, _ string) error {
		for f, want := range map[*os.File]string{kernel: p.kernel, initramfs: p.initramfs} {
			got := make([]byte, len(want))
			if _, err := f.ReadAt(got, 0); err != nil || string(got) != want {
				return fmt.Errorf("got the file %.20q and %v, want %.20q", got, err, want)
			}
		}
		archive := io.NewSectionReader(initramfs, int64(len(p.initramfs)+3)&^3, math.MaxInt32)
		return cpio.ForEachRecord(cpio.Newc.Reader(archive), func(r cpio.Record) error {
			return cpio.CreateFileInRoot(r, dir, false)
		})
	}
}

// A kexecLab is an agent with a controller and peers, on a network in memory.
type kexecLab struct {
	*agent
	t       *testing.T
	pair    bootPair
	nextDir string // is the root of the next boot's initramfs
	ports   map[string]*memnet.Listener

	mu             sync.Mutex
	answer         fleet.NextBoot
	asked          fleet.NextBootRequest
	fromController int // files
}

const bootPort = "10.0.0.1:7601"

func newKexecLab(t *testing.T) *kexecLab {
	const control = "10.0.0.1:7600"
	cluster := newLab(t)
	l := &kexecLab{agent: cluster.agent(netip.MustParseAddrPort(control)), t: t, pair: somePair(), nextDir: t.TempDir()}
	l.ports = map[string]*memnet.Listener{control: memnet.Listen(t)}
	certificate := cluster.Issue(identity.RoleController, time.Now())
	cluster.Serve(l.ports[control], certificate, func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		defer l.mu.Unlock()
		_ = json.NewDecoder(r.Body).Decode(&l.asked)
		_ = json.NewEncoder(w).Encode(l.answer)
	})
	l.serve(bootPort, func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.fromController++
		l.pair.handler()(w, r)
	})
	l.session.dialer = func(netip.Addr) func(context.Context, string, string) (net.Conn, error) {
		return func(ctx context.Context, network, address string) (net.Conn, error) {
			if port := l.ports[address]; port != nil {
				return port.Dial(ctx, network, address)
			}
			<-ctx.Done() // the machine is off
			return nil, ctx.Err()
		}
	}
	l.kexec.memory = func() (_, _ int64, _ error) { return 1 << 30, 1 << 30, nil }
	l.kexec.load = l.pair.loadInto(l.nextDir)
	return l
}

func (l *kexecLab) serve(address string, h http.HandlerFunc) {
	port, server := memnet.Listen(l.t), &http.Server{Handler: h}
	l.ports[address] = port
	go func() { _ = server.Serve(port) }()
	l.t.Cleanup(func() { _ = server.Close() })
}

// addPeer has the controller name a peer, which is off if h is nil.
func (l *kexecLab) addPeer(h http.HandlerFunc) {
	at := netip.MustParseAddrPort(fmt.Sprintf("[fd00::%d]:7602", 2+len(l.answer.Peers)))
	l.answer.Peers = append(l.answer.Peers, at)
	if h != nil {
		l.serve(at.String(), h)
	}
}

func (l *kexecLab) loadKernel() (took time.Duration, _ error) {
	began := time.Now()
	err := l.kexec.loadKernel(l.t.Context(), fleet.NextBootRequest{}, l.pair.next("http://"+bootPort))
	return time.Since(began), err
}

// startedWith gives the agent the files that a boot before has left.
func (l *kexecLab) startedWith(p bootPair) {
	l.kexec.adopt(tree(l.t, map[string]string{"kexec-kernel": p.kernel, "kexec-initramfs": p.initramfs}))
}

func (l *kexecLab) offers() bool { return !reportOf(l.kexec.addTo).Swarm.Kernel.IsZero() }

// stallAfter sends the header and some bytes, and then nothing.
func stallAfter(sent string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, sent)
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
}

func TestKexecTakesFilesFromControllersOnlyIfPeersFail(t *testing.T) {
	type peers = []http.HandlerFunc
	pair := somePair()
	good, frozen := pair.handler(), func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	lying := func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20)) }
	redirect := func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+bootPort+r.URL.Path, http.StatusFound)
	}
	for name, c := range map[string]struct {
		peers          peers
		fromController int
		took           time.Duration
	}{
		"a controller of an earlier release names none": {nil, 2, 0},

		"a good one":                 {peers{good}, 0, 0},
		"one is off":                 {peers{nil, good}, 0, peerHeaderTimeout},
		"one is frozen":              {peers{frozen, good}, 0, peerHeaderTimeout},
		"one is slow":                {peers{stallAfter("a"), good}, 0, peerBodyTimeout},
		"one never gets the file":    {peers{stallAfter(""), good}, 0, peerWaitTimeout},
		"one sends other bytes":      {peers{lying, good}, 0, 0},
		"one has freed the files":    {peers{http.NotFound, good}, 0, 0},
		"the only one is paused":     {peers{refuseWith(http.StatusServiceUnavailable, "")}, 2, 0},
		"the only one lacks a file":  {peers{bootPair{kernel: pair.kernel}.handler()}, 1, 0},
		"a redirect is not followed": {peers{redirect, good}, 0, 0},
		"all keep the node waiting":  {peers{stallAfter(""), stallAfter(""), stallAfter("")}, 2, peersTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newKexecLab(t)
				for _, h := range c.peers {
					l.addPeer(h)
				}
				if took, err := l.loadKernel(); err != nil || took != c.took || l.fromController != c.fromController {
					t.Errorf("got %v after %s, and %d files from the controller; want success after %s, and %d",
						err, took, l.fromController, c.took, c.fromController)
				}
			})
		})
	}
}

func TestKexecWaitsLittleForASilentControllerIfThereIsAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := newKexecLab(t), time.Now()
		err := l.kexec.loadKernel(t.Context(), fleet.NextBootRequest{}, l.pair.next("http://10.0.0.2", "http://"+bootPort))
		if took := time.Since(began); err != nil || took != 2*serverHeaderTimeout {
			t.Errorf("got %v after %s, want success after %s for each file", err, took, serverHeaderTimeout)
		}
	})
}

func TestKexecLoadsAndPassesOnNothingThatIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newKexecLab(t)
		l.serve(bootPort, func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Second)
			_, _ = io.WriteString(w, strings.ToUpper(l.pair.kernel))
		})
		l.kexec.load = func(_, _ *os.File, _ string) error { return nil }
		var peers sync.WaitGroup
		for _, content := range []string{l.pair.kernel, l.pair.initramfs} {
			peers.Go(func() {
				time.Sleep(time.Second / 2)
				f, _ := l.kexec.open(pathOf(content))
				defer f.Close()
				if got, err := io.ReadAll(f); err == nil || len(got) > 0 {
					t.Errorf("a peer got %q and %v, want only an error", got, err)
				}
			})
		}
		if _, err := l.loadKernel(); err == nil || !strings.Contains(err.Error(), "SHA-256") {
			t.Errorf("got %v, want an error about the digest", err)
		}
		peers.Wait()
	})
}

func TestKexecWaitsForTheNodesThatFetchFromIt(t *testing.T) {
	const shareFor = 3 * time.Second
	for name, c := range map[string]struct{ from, lasts, want time.Duration }{
		"an early upload":        {time.Second, 0, shareFor},
		"a late one":             {shareFor - uploadGap/2, 0, shareFor + uploadGap/2},
		"a long one":             {time.Second, 10 * time.Second, 11*time.Second + uploadGap},
		"one that does not stop": {time.Second, time.Hour, maxUploadDelay},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newKexecLab(t)
				l.answer.ShareFor = shareFor
				var peer sync.WaitGroup
				defer peer.Wait()
				peer.Go(func() {
					time.Sleep(c.from)
					f, size := l.kexec.open(pathOf(l.pair.initramfs))
					defer f.Close()
					if got, err := io.ReadAll(f); string(got) != l.pair.initramfs || size != int64(len(got)) {
						t.Errorf("the peer got %q and %v, with the size %d", got, err, size)
					}
					time.Sleep(c.lasts)
				})
				if took, err := l.loadKernel(); err != nil || took != c.want || !l.asked.Shares {
					t.Errorf("got %v after %s, having asked %+v; want success after %s", err, took, l.asked, c.want)
				}
			})
		})
	}
}

func TestKexecReusesOnlyTheSameFiles(t *testing.T) {
	pair := somePair()
	for name, c := range map[string]struct {
		has  bootPair
		want int
	}{
		"the same version":       {pair, 0},
		"another kernel":         {bootPair{"another", pair.initramfs}, 2},
		"a part of an initramfs": {bootPair{pair.kernel, pair.initramfs[:4]}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newKexecLab(t)
				l.startedWith(c.has)
				if _, err := l.loadKernel(); err != nil || l.fromController != c.want {
					t.Errorf("got %v and %d files from the controller, want %d", err, l.fromController, c.want)
				}
				l.kexec.adopt(l.nextDir)
				got, want := reportOf(l.kexec.addTo).Swarm, pair.next()
				if got.Kernel != want.Kernel.Digest || got.Initramfs != want.Initramfs.Digest {
					t.Errorf("the next boot reports %+v, want the files that it was started with", got)
				}
			})
		})
	}
}

func TestKexecWithLittleRAMLoadsThePlainInitramfs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newKexecLab(t)
		l.kexec.memory = func() (_, _ int64, _ error) { return 1 << 30, 100, nil }
		l.kexec.load = func(_, initramfs *os.File, _ string) error {
			got, err := io.ReadAll(io.NewSectionReader(initramfs, 0, math.MaxInt32))
			if !bytes.Equal(got, []byte(l.pair.initramfs)) {
				return errors.Join(fmt.Errorf("got the initramfs %q", got), err)
			}
			return nil
		}
		_, err := l.loadKernel()
		noError(t, err)
	})
}

func TestANodeThatDoesNotSeedOffersNoKernel(t *testing.T) {
	for name, stop := range map[string]func(*seeding){
		"paused":      func(s *seeding) { s.pause = pauseState{reason: "a job runs"} },
		"ended":       func(s *seeding) { s.pause = pauseState{"seed_after_boot is never", true} },
		"a low limit": func(s *seeding) { s.settings.NodeUpload = 10e6 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newKexecLab(t)
				l.startedWith(l.pair)
				stop(&l.seeding)
				offers := l.offers()
				if _, err := l.loadKernel(); err != nil || offers || l.asked.Shares || !l.asked.WantPeers {
					t.Errorf("got %v; it reports the files: %t, and asks %+v", err, offers, l.asked)
				}
			})
		})
	}
}

func TestTheFilesOfAKexecAreFreed(t *testing.T) {
	upload := func(l *kexecLab) {
		f, _ := l.kexec.open(pathOf(l.pair.kernel))
		noError(l.t, f.Close())
	}
	for name, c := range map[string]struct {
		afterTenMinutes func(*kexecLab)
		want            time.Duration
	}{
		"nobody needs them":       {func(*kexecLab) {}, keepBootFiles},
		"a node fetches them":     {upload, keepBootFiles + 10*time.Minute},
		"the root mode is tmpfs":  {func(l *kexecLab) { l.seeding.end("tmpfs") }, keepBootFiles},
		"seed_after_boot is over": {func(l *kexecLab) { l.seeding.pause.ended = true }, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, began := newKexecLab(t), time.Now()
				l.startedWith(l.pair)
				time.Sleep(10 * time.Minute)
				c.afterTenMinutes(l)
				offered, file := l.offers(), l.kexec.files[1].file
				l.kexec.run(t.Context())
				if took := time.Since(began); took != c.want || !offered || l.offers() || file.Close() == nil {
					t.Errorf("kept for %s, want %s; offered: %t, then %t", took, c.want, offered, l.offers())
				}
			})
		})
	}
}

func TestAdoptNeedsBothFilesAndLeavesNoSecondCopy(t *testing.T) {
	for want, files := range map[bool]map[string]string{
		true:  {"kexec-kernel": "k", "kexec-initramfs": "i"},
		false: {"kexec-kernel": "k"},
	} {
		k, dir := &testAgent(quietLog(), "").kexec, tree(t, files)
		k.adopt(dir)
		left, err := filepath.Glob(filepath.Join(dir, "*"))
		if k.adopted != want || err != nil || len(left) > 0 {
			t.Errorf("%v: adopted is %t, want %t; left are %v, %v", files, k.adopted, want, left, err)
		}
		k.drop()
	}
}
