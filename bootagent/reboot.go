package bootagent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// bootFileTimeout bounds the download of a kernel or an initramfs from one controller.
const bootFileTimeout = 2 * time.Minute

// rebootCommand boots by the firmware, even if the site has loaded a kernel for kexec.
const rebootCommand = "SYSTEMCTL_SKIP_AUTO_KEXEC=1 systemctl reboot"

// requestReboot has runReporter reboot the node after its next report, unless the node's firmware is being updated.
func (a *agent) requestReboot() {
	a.rebootLock.Lock()
	defer a.rebootLock.Unlock()
	if a.isFlashing() {
		a.log.Warn("refusing to reboot during an update of firmware")
		return
	}
	a.rebooting.Store(true)
}

// rebootByFirmware ends the boot of a running image, in order if systemd runs. It returns only on failure.
func (a *agent) rebootByFirmware(ctx context.Context) {
	a.shutDown(ctx, rebootCommand)
	a.log.Error("cannot reboot", "err", host.EndKernel(unix.LINUX_REBOOT_CMD_RESTART))
}

// rebootNode ends this boot, in order if systemd runs. If a faster method fails, it falls back to the firmware.
func (a *agent) rebootNode(ctx context.Context, method fleet.Method) {
	a.log.Info("rebooting, as a controller has asked")
	command, kind := rebootCommand, unix.LINUX_REBOOT_CMD_RESTART
	if a.timeline.hasReached(fleet.PhaseSwitched) || a.root == host.NextRoot {
		var next fleet.NextBoot
		request := fleet.NextBootRequest{Image: a.cmdline.Image, Method: method, LegacySystemd: a.hasLegacySystemd()}
		err := call(ctx, a.client, fleet.AgentNextPath, request, &next)
		if err == nil && next.NeedsFirmware != "" {
			err = errors.New(next.NeedsFirmware)
		}
		if err == nil && method == fleet.MethodSoftReboot {
			successor, err := a.newSuccessor(next)
			if err == nil {
				a.successor = successor
				a.stop()
				return
			}
			a.log.Warn("a soft reboot does not suffice", "err", err)
		}
		if err == nil && next.Kexec {
			files := &http.Client{Transport: &http.Transport{DialContext: a.dial, DisableKeepAlives: true}}
			err = loadKernel(ctx, files, next)
		}
		if err != nil {
			a.log.Warn("cannot prepare the next boot, rebooting by the firmware", "err", err)
		} else if next.Kexec {
			command, kind = "systemctl kexec", unix.LINUX_REBOOT_CMD_KEXEC
		}
		a.shutDown(ctx, command)
	}
	a.log.Error("cannot reboot", "err", host.EndKernel(kind))
}

// shutDown has the image's init end the boot by a command. It returns only if that has not happened in time.
func (a *agent) shutDown(ctx context.Context, command string) {
	if err := host.UnmountAll(host.NextRoot); err != nil {
		a.log.Warn("cannot unmount the next root, so systemd may make a soft reboot", "err", err)
	}
	// The command also fails late in a shutdown that somebody else has begun, which may be a poweroff.
	if err := host.RunCommand(ctx, command, host.ShutdownTimeout); err != nil && !a.faults.machine.isStopping(ctx) {
		a.log.Warn(command+" failed, rebooting without a shutdown", "err", err)
	} else if retry.Sleep(ctx, host.ShutdownTimeout) == nil {
		a.log.Warn(fmt.Sprintf("the shutdown has not ended after %s, rebooting at once", host.ShutdownTimeout))
	}
}

// loadKernel loads the kernel that the node boots next, to start it without the firmware.
func loadKernel(ctx context.Context, c *http.Client, next fleet.NextBoot) error {
	kernel, err := fetchBootFile(ctx, c, next.Servers, next.Kernel)
	if err != nil {
		return fmt.Errorf("kernel: %w", err)
	}
	defer kernel.Close()
	initramfs, err := fetchBootFile(ctx, c, next.Servers, next.Initramfs)
	if err != nil {
		return fmt.Errorf("initramfs: %w", err)
	}
	defer initramfs.Close()
	if err := kexecLoad(kernel, initramfs, next.CommandLine); err != nil {
		return fmt.Errorf("load kernel: %w", err)
	}
	return nil
}

// fetchBootFile downloads a blob over plain HTTP into a file in RAM, from the first server that sends what its digest says.
func fetchBootFile(ctx context.Context, c *http.Client, servers []string, b fleet.Blob) (*os.File, error) {
	failed := errors.New("no controller to fetch it from")
	for _, server := range servers {
		f, err := fetchBlob(ctx, c, server, b)
		if err == nil {
			return f, nil
		}
		failed = errors.Join(failed, err)
	}
	return nil, failed
}

func fetchBlob(ctx context.Context, c *http.Client, server string, b fleet.Blob) (*os.File, error) {
	ctx, cancel := context.WithTimeout(ctx, bootFileTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, server+"/blob/"+b.Digest.String(), nil)
	if err != nil {
		return nil, err
	}
	response, err := c.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", r.URL, response.Status)
	}
	fd, err := unix.MemfdCreate("boot", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("memfd_create: %w", err)
	}
	f := os.NewFile(uintptr(fd), b.Digest.Short())
	if err := b.Verify(io.TeeReader(response.Body, f)); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", r.URL, err)
	}
	return f, nil
}
