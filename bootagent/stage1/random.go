package stage1

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"time"
	"unsafe"

	dhcprand "github.com/u-root/uio/rand"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/step"
)

// A machine may have no source of random numbers: no RDRAND, no generator in its firmware, no virtio-rng. Linux then
// seeds its generator from the processor's timing jitter, but only while a program blocks in getrandom(2). The agent
// needs the generator for its key. DHCP does not, so a machine that still waits can tell a controller why.

// transactionIDs gives the DHCP library its random numbers, which need not be secret. Its own reader fails while the
// generator is not seeded, and its fallback leaves /dev/urandom open in all programs that the agent starts.
type transactionIDs struct{}

func (transactionIDs) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return len(b), nil
}

func (t transactionIDs) ReadContext(_ context.Context, b []byte) (int, error) { return t.Read(b) }

// randomTimeout is how long the kernel has to seed its generator before that is reported. It usually takes a second.
const randomTimeout = 30 * time.Second

// randomStep makes the kernel seed its generator in the background, and returns the step that waits for it. DHCP
// works before that step.
func randomStep() step.Step {
	dhcprand.Reader = transactionIDs{}
	seeded := make(chan struct{})
	seed := sync.OnceValue(func() error {
		defer close(seeded)
		return awaitRandom()
	})
	go func() { _ = seed() }() // the step returns the error
	wait := func(ctx context.Context) (string, error) {
		select {
		case <-seeded:
			return "", seed()
		case <-ctx.Done():
			return "", errors.New("the kernel has too little entropy for the node's key: enable the random number " +
				"generator in the firmware, or give a virtual machine virtio-rng")
		}
	}
	return step.Step{Name: "wait for random numbers", Timeout: randomTimeout, Do: wait}
}

// awaitRandom returns when the kernel's generator is seeded. unix.Getrandom may block in the vDSO, where it would stop
// all other goroutines of a machine with one processor.
func awaitRandom() error {
	for b := new(byte); ; {
		switch _, _, errno := unix.Syscall(unix.SYS_GETRANDOM, uintptr(unsafe.Pointer(b)), 1, 0); errno {
		case 0:
			return nil
		case unix.EINTR:
		default:
			return os.NewSyscallError("getrandom", errno)
		}
	}
}
