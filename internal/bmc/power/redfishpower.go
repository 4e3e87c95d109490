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
	"github.com/samara-hpc/samara/internal/lib/retry"
)

func (r *redfishBMC) state(ctx context.Context) (State, error) {
	s, err := r.readSystem(ctx, r.system.link)
	if err != nil {
		return "", explain(r.machine, err)
	}
	r.system = s
	switch {
	case s.PowerState == "":
		return "", fmt.Errorf("%w: it names no power state", errBusy)
	case s.PowerState == "Off", s.PowerState == "PoweringOn" && r.started: // what somebody else starts needs Off, not On
		return StateOff, nil
	}
	return StateOn, nil
}

// resetTypes are the values of ResetType that a system allows. Without any, it does not tell, and any may do.
type resetTypes []string

func (r *redfishBMC) resetTypes(ctx context.Context) resetTypes {
	action := r.system.Actions.Reset
	if len(action.Types) > 0 {
		return action.Types
	}
	var info struct {
		Parameters []struct {
			Name            string
			AllowableValues []string
		}
	}
	_ = r.get(ctx, action.Info, &info) // then it does not tell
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
	r.system.Actions.Reset.Types = r.resetTypes(ctx) // for act, which must choose the same
	resetType, _ := resetTypes(r.system.Actions.Reset.Types).choose(a)
	return resetType == offThenOn
}

func (r *redfishBMC) errNoReset() error {
	return errorf("%s has no action to switch the system %s; let its user control power, or use IPMI: "+
		"samara node set %s --bmc-driver lanplus", r.machine.itsBMC(), r.system.id(), r.machine.name())
}

func (r *redfishBMC) act(ctx context.Context, a Action, netboot bool) error {
	target := r.system.Actions.Reset.Target
	if target == "" {
		return r.errNoReset()
	}
	resetType, _ := r.resetTypes(ctx).choose(a)
	if netboot {
		r.overrideErr = r.setNetboot(ctx)
	}
	if err := r.post(ctx, target, map[string]string{"ResetType": resetType}); err != nil {
		return errorf("%s refuses %s: %w", r.machine.itsBMC(), resetType, err)
	}
	r.started = netboot
	return nil
}

// bootSettings is the property Boot of a system or of its settings object. A raw value is nil only if the BMC does not
// have the property: it may be null.
type bootSettings struct {
	Enabled     json.RawMessage `json:"BootSourceOverrideEnabled"`
	Target      json.RawMessage `json:"BootSourceOverrideTarget"`
	Targets     []string        `json:"BootSourceOverrideTarget@Redfish.AllowableValues"`
	Mode        json.RawMessage `json:"BootSourceOverrideMode"`
	URL         json.RawMessage `json:"HttpBootUri"`
	Path        json.RawMessage `json:"UefiTargetBootSourceOverride"`
	BootNext    json.RawMessage
	BootOptions link
}

// textOf returns a raw value that is a string, and "" for any other.
func textOf(raw json.RawMessage) (text string) {
	_ = json.Unmarshal(raw, &text)
	return text
}

func (b bootSettings) allows(target string) bool {
	return len(b.Targets) == 0 || slices.Contains(b.Targets, target)
}

// An override makes a machine boot from the network once.
type override struct {
	at      link   // the system or its settings object
	Enabled string `json:"BootSourceOverrideEnabled"`
	Target  string `json:"BootSourceOverrideTarget"`
	Mode    string `json:"BootSourceOverrideMode,omitempty"`
	URL     string `json:"HttpBootUri,omitempty"`
	Path    string `json:"UefiTargetBootSourceOverride,omitempty"`
	Next    string `json:"BootNext,omitempty"`
}

// overrides returns the overrides to try, the best first: from the machine's BootURL, and then by PXE. The target Pxe
// leaves the address family to the firmware, so a machine on an IPv6 network first gets its boot option for that.
func (r *redfishBMC) overrides(ctx context.Context) []override {
	places := []*system{r.system}
	if at := r.system.Settings.SettingsObject; at.Path != "" && at != r.system.link {
		// AMI and NVIDIA take the override in the settings object. Dell and Lenovo have only the boot order there.
		if settings, _ := r.readSystem(ctx, at); settings.Boot.Target != nil {
			places = slices.Insert(places, 0, settings)
		} else {
			places = append(places, settings)
		}
	}
	var web, pxe6, pxe []override
	option := r.ipv6BootOption(ctx)
	for _, place := range places {
		allows := func(target string) bool { return place.Boot.allows(target) && r.system.Boot.allows(target) }
		mode := r.bootMode(place.Boot)
		if r.machine.BootURL != "" && place.Boot.URL != nil && allows("UefiHttp") && knownMode(r.machine) != "Legacy" {
			o := override{at: place.link, Enabled: "Once", Target: "UefiHttp", URL: r.machine.BootURL}
			if place.Boot.Mode != nil && !r.modeIsSetting() {
				o.Mode = "UEFI"
			}
			web = append(web, o)
		}
		if path := option.UefiDevicePath; path != "" && place.Boot.Path != nil && allows("UefiTarget") {
			pxe6 = append(pxe6, override{at: place.link, Enabled: "Once", Target: "UefiTarget", Mode: mode, Path: path})
		}
		if next := option.BootOptionReference; next != "" && place.Boot.BootNext != nil && allows("UefiBootNext") {
			pxe6 = append(pxe6, override{at: place.link, Enabled: "Once", Target: "UefiBootNext", Mode: mode, Next: next})
		}
		if !allows("Pxe") {
			continue
		}
		if mode != "" {
			pxe = append(pxe, override{at: place.link, Enabled: "Once", Target: "Pxe", Mode: mode})
		}
		pxe = append(pxe, override{at: place.link, Enabled: "Once", Target: "Pxe"}) // the mode may be read-only
	}
	return slices.Concat(web, pxe6, pxe)
}

// modeIsSetting reports whether the mode of an override is the lasting boot mode of the BIOS, which is not ours to set.
func (r *redfishBMC) modeIsSetting() bool {
	return slices.Contains([]vendor{dell, hpe, lenovo}, r.vendor())
}

// bootMode returns the mode for an override by PXE, or "" to send none. It repeats the present one if the machine has
// not booted yet: Supermicro resets a mode that is not sent.
func (r *redfishBMC) bootMode(b bootSettings) string {
	if b.Mode == nil || r.modeIsSetting() {
		return ""
	}
	return cmp.Or(knownMode(r.machine), textOf(b.Mode))
}

// knownMode returns how a machine has booted last, in the words of Redfish, or "".
func knownMode(m Machine) string {
	return map[fleet.BootMode]string{fleet.BootUEFI: "UEFI", fleet.BootLegacy: "Legacy"}[m.BootMode]
}

// setNetboot makes the machine boot from the network once. The error is a warning: without an override the boot order
// counts, which may have the network first.
func (r *redfishBMC) setNetboot(ctx context.Context) error {
	ctx, cancel := share(ctx, 2)
	defer cancel()
	var webErr, pxeErr error // the first of each kind: the later overrides are only fallbacks
	for _, o := range r.overrides(ctx) {
		err := r.setOverride(ctx, o)
		if errors.Is(err, errBusy) && busyBackoff.Sleep(ctx, 0) == nil {
			err = r.setOverride(ctx, o)
		}
		accepted := err == nil
		if accepted {
			err = r.verifyOverride(ctx, o)
		}
		switch {
		case err == nil && o.URL == "" && webErr != nil:
			return errorf("the boot override with the loader's URL failed (%w), so the machine boots by PXE; "+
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
	before, err := r.readSystem(ctx, o.at)
	if err != nil {
		before.ETag = "*" // AMI has no settings object while no change is pending
	}
	return r.patch(ctx, o.at.Path, before.ETag, map[string]override{"Boot": o})
}

// overrideDelay is how long a BMC may take to show an override that it has accepted.
const overrideDelay = time.Second

// verifyOverride reads an override back, since a BMC that applies only a part of a request answers 200 too. The error
// is errNotKept, or why it cannot be read. What a settings object gets may show there or in the system.
func (r *redfishBMC) verifyOverride(ctx context.Context, o override) error {
	for try := 0; ; try++ {
		var failed error
		for _, at := range slices.Compact([]link{o.at, r.system.link}) {
			s, err := r.readSystem(ctx, at)
			if err == nil && s.Boot.has(o) {
				return nil
			}
			failed = cmp.Or(failed, err)
		}
		if try == 1 || retry.Sleep(ctx, overrideDelay) != nil {
			return cmp.Or(failed, errNotKept)
		}
	}
}

// has reports whether b makes the machine boot as o does. Some BMCs turn Once into Continuous.
func (b bootSettings) has(o override) bool {
	kept := func(raw json.RawMessage, sent string) bool { return sent == "" || textOf(raw) == sent }
	return textOf(b.Target) == o.Target && textOf(b.Enabled) != "Disabled" &&
		kept(b.URL, o.URL) && kept(b.Path, o.Path) && kept(b.BootNext, o.Next)
}
