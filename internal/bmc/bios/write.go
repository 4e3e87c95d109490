package bios

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// ErrRefused means that Write has written nothing, and that another attempt would not either.
var ErrRefused = errors.New("BIOS settings not written")

// Write makes the settings in to pending, so that they hold from the next boot by the firmware. from has the
// values that a person was shown for them. needsReboot is false if the machine has the values of to already, and
// nothing is pending. Settings that others lock are left to the BIOS. Write may be repeated.
func Write(
	ctx context.Context, p *redfish.Pacer, registries *RegistryCache, m bmc.Machine, from, to map[string]string,
) (needsReboot bool, err error) {
	err = p.InLongSession(ctx, m, func(ctx context.Context, r *redfish.Session) error {
		w := biosWrite{bmc: r, registries: registries, from: from, to: to}
		for range maxWriteSteps {
			if needsReboot, err = w.step(ctx); !errors.Is(err, errNotYet) || retry.Sleep(ctx, p.Pause) != nil {
				break
			}
		}
		if err != nil && !errors.Is(err, ErrRefused) {
			return redfish.ExplainInSession(m, err)
		}
		return err
	})
	if err != nil && bmc.ProtocolOf(m) != string(fleet.BMCRedfish) {
		err = errNotWritten(err)
	}
	return needsReboot && err == nil, err
}

func errNotWritten(reason error) error { return bmc.Errorf("%w: %w", ErrRefused, reason) }

// maxWriteSteps bounds the steps of a biosWrite. An iDRAC takes some seconds to schedule a job.
const maxWriteSteps = 15

// errNotYet means that a biosWrite needs another step.
var errNotYet = errors.New("the BIOS settings are not pending yet")

// A biosWrite is a call of Write. Each step starts from what the BMC has, so any of them may be the first.
type biosWrite struct {
	bmc        *redfish.Session
	registries *RegistryCache
	from, to   map[string]string

	rejections int // rejections counts the answers that refused the header If-Match.
	written    bool
}

func (w *biosWrite) step(ctx context.Context) (needsReboot bool, _ error) {
	b, err := Read(ctx, w.bmc, w.registries)
	if err != nil {
		return false, err
	}
	for name, value := range w.to {
		present, exists := b.Settings[name]
		_, isPending := b.pending[name]
		needsReboot = needsReboot || !exists || present != value || isPending
	}
	if !needsReboot { // so it does not matter what somebody else has left pending
		return false, nil
	}
	job, err := biosJob(ctx, w.bmc, b)
	if err != nil {
		return false, err
	}
	lacksJob := b.next.Oem.Dell.Jobs.Path != "" && job.JobState != "Scheduled"
	errNoJob := fmt.Errorf("%w: no job for them is scheduled; look at the job queue of the iDRAC", errNotYet)
	if w.written && lacksJob {
		return false, errNoJob
	}
	if w.written { // whether they hold shows only after the boot
		return true, nil
	}
	if err := b.checkWrite(w.from, w.to); err != nil {
		return false, errNotWritten(err)
	}
	changes, undoes, err := b.changes(w.to, lacksJob && job.Path == "")
	switch {
	case err != nil:
		return false, errNotWritten(err)
	case undoes && job.Path != "":
		// An iDRAC takes no change while a job waits. All settings in this one are ours, and go with it.
		return false, cmp.Or(w.bmc.Delete(ctx, job.Path), errNotYet)
	case len(changes)+len(b.pending) == 0: // Only locked settings differ, so a reboot would change nothing.
		_, err = b.Registry.EffectsOf(b.Settings, w.to)
		return false, errNotWritten(cmp.Or(err, errors.New("other settings lock them")))
	case len(changes) == 0 && lacksJob:
		return false, errNoJob
	case len(changes) == 0:
		return true, nil
	}
	return false, w.patch(ctx, b, changes)
}

// checkWrite returns why the change of settings from one value to another is not what a person has agreed to.
func (b State) checkWrite(from, to map[string]string) error {
	if b.Settings == nil {
		return errors.New("its BMC offers no BIOS settings by Redfish; it may need a license or newer firmware")
	}
	expected := func(name, value string) bool {
		old, shown := from[name]
		wanted, ours := to[name]
		return ours && (value == wanted || shown && value == old)
	}
	foreign := State{Settings: b.Settings, pending: maps.Clone(b.pending)}
	if maps.DeleteFunc(foreign.pending, expected); len(foreign.pending) > 0 {
		return fmt.Errorf("somebody else has left settings pending, which the reboot would apply: %s; "+
			"discard them in the BMC, or reboot the machine if they are wanted",
			phrase.List(slices.Sorted(maps.Keys(foreign.ShownPending())), 5))
	}
	for _, name := range slices.Sorted(maps.Keys(to)) {
		switch present, exists := b.Settings[name]; {
		case !exists:
			return errNoSetting(name, slices.Sorted(maps.Keys(b.Settings)))
		case !expected(name, present):
			return fmt.Errorf("%s has changed from %q to %q since the differences were shown; start a new rollout",
				name, from[name], present)
		}
	}
	return nil
}

// changes returns the attributes to send, in the JSON types of their present values. If again is set, they include
// those that are pending already. undoes reports whether to has another value for a pending setting.
func (b State) changes(to map[string]string, again bool) (_ map[string]any, undoes bool, _ error) {
	changes, after := map[string]any{}, b.Registry.outcomeOf(b.Settings, to)
	for _, name := range slices.Sorted(maps.Keys(to)) {
		value, raw := to[name], b.present.Attributes[name]
		pending, isPending := b.pending[name]
		if isPending && pending == value && !again || !isPending && b.Settings[name] == value {
			continue
		}
		undoes = undoes || isPending && pending != value
		if after.lockedBy(name) != "" { // A BMC may refuse the whole request because of it.
			continue
		}
		jsonType := "Integer"
		changes[name] = json.RawMessage(value)
		switch raw[0] {
		case '"':
			jsonType, changes[name] = "String", value
		case 't', 'f':
			jsonType = "Boolean"
		}
		err := cmp.Or(b.Registry.Check(name, value), Registry{name: {Type: jsonType}}.Check(name, value))
		if err != nil && value != b.Settings[name] {
			return nil, false, err
		}
	}
	return changes, undoes, nil
}

// patch sends the changes. It returns errNotYet if the next step can go on.
func (w *biosWrite) patch(ctx context.Context, b State, changes map[string]any) error {
	target, body := b.next, map[string]any{"Attributes": changes}
	// The settings object of Supermicro only shows what is pending.
	if target.Path == "" || w.bmc.Vendor() == redfish.Supermicro && target.ID() == "SD" {
		target = b.present
	}
	if w.bmc.Vendor() == redfish.Dell { // without it, an iDRAC makes no job, and never applies the settings
		body["@Redfish.SettingsApplyTime"] = map[string]string{"ApplyTime": "OnReset"}
	}
	etags := []string{target.ETag, "*", ""} // Some BMCs reject their own ETag, and some reject any If-Match.
	err := w.bmc.Patch(ctx, target.Path, etags[w.rejections], body)
	status := redfish.StatusOf(err)
	isRejected := status == http.StatusPreconditionFailed || status == http.StatusPreconditionRequired
	switch {
	case err == nil:
		w.written = true
		return errNotYet
	case isRejected && w.rejections < len(etags)-1:
		w.rejections++ // the next step finds out whether somebody else has written meanwhile
		return errNotYet
	case errors.Is(err, bmc.ErrBusy):
		return fmt.Errorf("%w: %w", errNotYet, err)
	case status/100 == 4 && status != http.StatusUnauthorized && status != http.StatusRequestTimeout:
		return errNotWritten(bmc.Errorf("%s rejects them (%s); check the values, and that the BMC has no lockdown and no "+
			"waiting job, and lets its user change the BIOS", w.bmc.Machine.ItsBMC(), bmc.Printable(err.Error())))
	}
	return err
}

// biosJob returns the job of an iDRAC that is going to apply BIOS settings, or the zero value.
func biosJob(ctx context.Context, r *redfish.Session, b State) (redfish.Component, error) {
	jobs, err := r.ReadComponents(ctx, b.next.Oem.Dell.Jobs)
	for _, job := range jobs {
		ended := strings.HasPrefix(job.JobState, "Completed") || strings.HasSuffix(job.JobState, "Failed")
		if job.JobType == "BIOSConfiguration" && !ended {
			return job, err
		}
	}
	return redfish.Component{}, err
}
