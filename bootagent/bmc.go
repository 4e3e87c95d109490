package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bmcsetup"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	bmcAttempts     = 8               // in ten to twenty minutes: a BMC may start later than its machine
	bmcTimeout      = 5 * time.Minute // of one attempt
	modprobeTimeout = 2 * time.Minute
	bmcDeviceWaits  = 10 // seconds that the device has to appear after its drivers are loaded
)

var bmcBackoff = retry.Backoff{Base: 20 * time.Second, Max: 5 * time.Minute}

// A bmcWriter carries out the manifest's order for the BMC.
type bmcWriter struct {
	log      *slog.Logger
	timeline *timeline
	manifest *fleet.Manifest
	machine  *machine
	apply    func(context.Context, fleet.BMCOrder) (bmcsetup.Result, error) // writeLocalBMC, or a test's

	status atomic.Pointer[fleet.BMCReport] // is nil unless begin has accepted an order
}

func (w *bmcWriter) addTo(r *fleet.Report) {
	r.BMC = *cmp.Or(w.status.Load(), &fleet.BMCReport{State: fleet.BMCUntouched})
}

// begin accepts the order, so that the node cannot report ready with a BMC that looks untouched.
func (w *bmcWriter) begin() {
	if w.manifest.BMC != nil && w.machine.owned {
		w.status.Store(&fleet.BMCReport{State: fleet.BMCWriting})
	}
}

// run configures the BMC beside the boot, so that a missing or slow one does not delay it. It waits for the image's
// init, which may load the drivers, and under SELinux decides the domain of modprobe.
func (w *bmcWriter) run(ctx context.Context) {
	if w.status.Load() == nil {
		return
	}
	for !w.timeline.hasReached(fleet.PhaseBooted) {
		if retry.Sleep(ctx, time.Second) != nil {
			return
		}
	}
	w.write(ctx, *w.manifest.BMC)
}

// write tries an order until it succeeds, for a limited time, and reports the result of each attempt.
func (w *bmcWriter) write(ctx context.Context, order fleet.BMCOrder) {
	var changed []string
	for failures := 0; ; failures++ {
		attempt, cancel := context.WithTimeoutCause(ctx, bmcTimeout, fmt.Errorf("no result after %s", bmcTimeout))
		done, err := w.apply(attempt, order)
		if cancel(); ctx.Err() != nil {
			return
		}
		isKnown := func(name string) bool { return slices.Contains(changed, name) }
		changed = append(changed, slices.DeleteFunc(done.Changed, isKnown)...)
		r := fleet.BMCReport{State: fleet.BMCVerified, Changed: strings.Join(changed, ", "), Channel: done.Channel}
		r.KnowsIPv6 = true
		if err == nil {
			w.log.Info("the BMC is configured", "channel", r.Channel, "changed", cmp.Or(r.Changed, "nothing"))
		} else if r.State, r.Failure = fleet.BMCFailed, clip(err.Error()); r.Failure != w.status.Load().Failure {
			w.log.Warn("cannot configure the BMC", "err", err)
		}
		w.status.Store(&r)
		w.timeline.Notify()
		if err == nil || failures+1 == bmcAttempts || bmcBackoff.Sleep(ctx, failures) != nil {
			return
		}
	}
}

// writeLocalBMC carries out an order on the BMC of this machine.
func writeLocalBMC(ctx context.Context, order fleet.BMCOrder) (bmcsetup.Result, error) {
	device, err := openBMC(ctx)
	if err != nil {
		return bmcsetup.Result{}, err
	}
	defer device.Close()
	return bmcsetup.Apply(ctx, device, order)
}

// openBMC opens the BMC's device. If there is none, it loads the image's drivers: ipmi_si for KCS and BT, and
// ipmi_ssif for SMBus. A driver that finds no BMC may fail to load, so only the device decides.
func openBMC(ctx context.Context) (*bmcsetup.Device, error) {
	device, err := bmcsetup.Open()
	if !errors.Is(err, fs.ErrNotExist) {
		return device, err
	}
	var failed error
	for _, module := range []string{"ipmi_devintf", "ipmi_si", "ipmi_ssif"} {
		failed = cmp.Or(failed, host.RunCommand(ctx, "modprobe "+module, modprobeTimeout))
	}
	for waited := 0; ; waited++ {
		if device, err = bmcsetup.Open(); !errors.Is(err, fs.ErrNotExist) {
			return device, err
		}
		if waited == bmcDeviceWaits || retry.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	err = errors.New("the kernel finds no BMC (" + bmcsetup.DevicePath + ")")
	if failed != nil {
		err = fmt.Errorf("%w; the machine must have one, and the image its IPMI modules: %w", err, failed)
	}
	return nil, err
}
