package power

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A redfishBMC switches a machine by Redfish.
type redfishBMC struct {
	*redfish.Session
	started     bool  // whether this session has switched the machine on
	overrideErr error // see optionalSteps
}

// connectRedfish logs in. For an action that would hit a wrong machine hard, it compares the MAC addresses.
func connectRedfish(ctx context.Context, m bmc.Machine, a Action) (*redfishBMC, error) {
	session, err := redfish.Open(ctx, m, a != Status && a != On)
	return &redfishBMC{Session: session}, err
}

func (r *redfishBMC) failedSteps() optionalSteps {
	return optionalSteps{overrideErr: r.overrideErr, identityErr: r.IdentityErr}
}

func (r *redfishBMC) state(ctx context.Context) (State, error) {
	s, err := r.ReadSystem(ctx, r.System.Link)
	if err != nil {
		return "", redfish.Explain(r.Machine, err)
	}
	r.System = s
	switch {
	case s.PowerState == "":
		return "", fmt.Errorf("%w: it names no power state", bmc.ErrBusy)
	case s.PowerState == "Off", s.PowerState == "PoweringOn" && r.started: // what somebody else starts needs Off, not On
		return StateOff, nil
	}
	return StateOn, nil
}

// resetTypes are the values of ResetType that a system allows. Without any, it does not tell, and any may do.
type resetTypes []string

func (r *redfishBMC) resetTypes(ctx context.Context) resetTypes {
	action := r.System.Actions.Reset
	if len(action.Types) > 0 {
		return action.Types
	}
	var info struct {
		Parameters []struct {
			Name            string
			AllowableValues []string
		}
	}
	_ = r.Get(ctx, action.Info, &info) // then it does not tell
	for _, p := range info.Parameters {
		if p.Name == "ResetType" {
			return p.AllowableValues
		}
	}
	return nil
}

// offThenOn stands for two requests in place of a reset type.
const offThenOn = "off, then on"

// choose returns the best reset type for an action, and whether the system allows it. If it allows none, the first is
// worth a try: some BMCs list only what fits the machine's present state.
func (allowed resetTypes) choose(a Action) (string, bool) {
	types := map[Action][]string{
		On:    {"On", "ForceOn", "PushPowerButton"},
		Off:   {"ForceOff"},
		Soft:  {"GracefulShutdown", "PushPowerButton"},
		Cycle: {"PowerCycle", offThenOn, "ForceRestart"},
		Reset: {"ForceRestart", "PowerCycle", offThenOn},
	}[a]
	if len(allowed) == 0 {
		allowed = resetTypes{"On", "ForceOff", "GracefulShutdown", "ForceRestart"} // which nearly all BMCs have
	}
	i := slices.IndexFunc(types, func(t string) bool {
		return slices.Contains(allowed, t) || t == offThenOn && slices.Contains(allowed, "ForceOff")
	})
	return types[max(0, i)], i >= 0
}

func (r *redfishBMC) needsOffAndOn(ctx context.Context, a Action) bool {
	if a != Cycle && a != Reset {
		return false
	}
	r.System.Actions.Reset.Types = r.resetTypes(ctx) // for act, which must choose the same
	resetType, _ := resetTypes(r.System.Actions.Reset.Types).choose(a)
	return resetType == offThenOn
}

func (r *redfishBMC) errNoReset() error {
	return bmc.Errorf("%s has no action to switch the system %s; let its user control power, or use IPMI: "+
		"samara node set %s --bmc-driver lanplus", r.Machine.ItsBMC(), r.System.ID(), r.Machine.Name())
}

func (r *redfishBMC) act(ctx context.Context, a Action, netboot bool) error {
	target := r.System.Actions.Reset.Target
	if target == "" {
		return r.errNoReset()
	}
	resetType, _ := r.resetTypes(ctx).choose(a)
	if netboot {
		r.overrideErr = r.setNetboot(ctx)
	}
	if err := r.Post(ctx, target, map[string]string{"ResetType": resetType}); err != nil {
		return bmc.Errorf("%s refuses %s: %w", r.Machine.ItsBMC(), resetType, err)
	}
	r.started = a != Off && a != Soft
	return nil
}

// An override makes a machine boot from the network once.
type override struct {
	at      redfish.Link // the system or its settings object
	Enabled string       `json:"BootSourceOverrideEnabled"`
	Target  string       `json:"BootSourceOverrideTarget"`
	Mode    string       `json:"BootSourceOverrideMode,omitempty"`
	URL     string       `json:"HttpBootUri,omitempty"`
	Path    string       `json:"UefiTargetBootSourceOverride,omitempty"`
	Next    string       `json:"BootNext,omitempty"`
}

// overrides returns the overrides to try, the best first: from the machine's BootURL, and then by PXE. The target Pxe
// leaves the address family to the firmware, so a machine on an IPv6 network first gets its boot option for that.
func (r *redfishBMC) overrides(ctx context.Context) []override {
	places := []*redfish.System{r.System}
	if at := r.System.Settings.SettingsObject; at.Path != "" && at != r.System.Link {
		// AMI and NVIDIA take the override in the settings object. Dell and Lenovo have only the boot order there.
		if settings, _ := r.ReadSystem(ctx, at); settings.Boot.Target != nil {
			places = slices.Insert(places, 0, settings)
		} else {
			places = append(places, settings)
		}
	}
	var web, pxe6, pxe []override
	option := r.IPv6BootOption(ctx)
	for _, place := range places {
		allows := func(target string) bool { return place.Boot.Allows(target) && r.System.Boot.Allows(target) }
		mode := r.bootMode(place.Boot)
		if r.Machine.BootURL != "" && place.Boot.URL != nil && allows("UefiHttp") && knownMode(r.Machine) != "Legacy" {
			o := override{at: place.Link, Enabled: "Once", Target: "UefiHttp", URL: r.Machine.BootURL}
			if place.Boot.Mode != nil && !r.modeIsSetting() {
				o.Mode = "UEFI"
			}
			web = append(web, o)
		}
		if path := option.UefiDevicePath; path != "" && place.Boot.Path != nil && allows("UefiTarget") {
			pxe6 = append(pxe6, override{at: place.Link, Enabled: "Once", Target: "UefiTarget", Mode: mode, Path: path})
		}
		if next := option.BootOptionReference; next != "" && place.Boot.BootNext != nil && allows("UefiBootNext") {
			pxe6 = append(pxe6, override{at: place.Link, Enabled: "Once", Target: "UefiBootNext", Mode: mode, Next: next})
		}
		if !allows("Pxe") {
			continue
		}
		if mode != "" {
			pxe = append(pxe, override{at: place.Link, Enabled: "Once", Target: "Pxe", Mode: mode})
		}
		pxe = append(pxe, override{at: place.Link, Enabled: "Once", Target: "Pxe"}) // the mode may be read-only
	}
	return slices.Concat(web, pxe6, pxe)
}

// modeIsSetting reports whether the mode of an override is the lasting boot mode of the BIOS, which is not ours to set.
func (r *redfishBMC) modeIsSetting() bool {
	return slices.Contains([]redfish.Vendor{redfish.Dell, redfish.HPE, redfish.Lenovo}, r.Vendor())
}

// bootMode returns the mode for an override by PXE, or "" to send none. It repeats the present one if the machine has
// not booted yet: Supermicro resets a mode that is not sent.
func (r *redfishBMC) bootMode(b redfish.BootSettings) string {
	if b.Mode == nil || r.modeIsSetting() {
		return ""
	}
	return cmp.Or(knownMode(r.Machine), redfish.TextOf(b.Mode))
}

// knownMode returns how a machine has booted last, in the words of Redfish, or "".
func knownMode(m bmc.Machine) string {
	return map[fleet.BootMode]string{fleet.BootUEFI: "UEFI", fleet.BootLegacy: "Legacy"}[m.BootMode]
}

// setNetboot makes the machine boot from the network once. The error is a warning: without an override the boot order
// counts, which may have the network first.
func (r *redfishBMC) setNetboot(ctx context.Context) error {
	ctx, cancel := redfish.Share(ctx, 2)
	defer cancel()
	var webErr, pxeErr error // the first of each kind: the later overrides are only fallbacks
	for _, o := range r.overrides(ctx) {
		err := r.setOverride(ctx, o)
		if errors.Is(err, bmc.ErrBusy) && bmc.BusyBackoff.Sleep(ctx, 0) == nil {
			err = r.setOverride(ctx, o)
		}
		accepted := err == nil
		if accepted {
			err = r.verifyOverride(ctx, o)
		}
		switch {
		case err == nil && o.URL == "" && webErr != nil:
			return bmc.Errorf("the boot override with the loader's URL failed (%w), so the machine boots by PXE; "+
				"the DHCP server of its network must name the loader", webErr)
		case err == nil:
			return nil
		case o.URL != "":
			webErr = cmp.Or(webErr, err)
		case accepted && !errors.Is(err, errNotKept): // a fallback might replace an override that works
			return errUnverifiedOverride(err)
		default:
			pxeErr = cmp.Or(pxeErr, err)
		}
	}
	return errNoOverride(cmp.Or(pxeErr, webErr, errors.New("the BMC offers no boot from the network")))
}

func (r *redfishBMC) setOverride(ctx context.Context, o override) error {
	before, err := r.ReadSystem(ctx, o.at)
	if err != nil {
		before.ETag = "*" // AMI has no settings object while no change is pending
	}
	return r.Patch(ctx, o.at.Path, before.ETag, map[string]override{"Boot": o})
}

// overrideDelay is how long a BMC may take to show an override that it has accepted.
const overrideDelay = time.Second

// verifyOverride reads an override back, since a BMC that applies only a part of a request answers 200 too. The error
// is errNotKept, or why it cannot be read. What a settings object gets may show there or in the system.
func (r *redfishBMC) verifyOverride(ctx context.Context, o override) error {
	for try := 0; ; try++ {
		var failed error
		for _, at := range slices.Compact([]redfish.Link{o.at, r.System.Link}) {
			s, err := r.ReadSystem(ctx, at)
			if err == nil && o.isIn(s.Boot) {
				return nil
			}
			failed = cmp.Or(failed, err)
		}
		if try == 1 || retry.Sleep(ctx, overrideDelay) != nil {
			return cmp.Or(failed, errNotKept)
		}
	}
}

// isIn reports whether b makes the machine boot as o does. Some BMCs turn Once into Continuous.
func (o override) isIn(b redfish.BootSettings) bool {
	kept := func(raw json.RawMessage, sent string) bool { return sent == "" || redfish.TextOf(raw) == sent }
	return redfish.TextOf(b.Target) == o.Target && redfish.TextOf(b.Enabled) != "Disabled" &&
		kept(b.URL, o.URL) && kept(b.Path, o.Path) && kept(b.BootNext, o.Next)
}
