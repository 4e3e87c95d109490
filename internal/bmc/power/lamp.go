package power

// This file switches the lamp by which a person finds a machine in its rack.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/bougou/go-ipmi/pkg/command/chassis"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/ipmi"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A lamp is a connection that can switch its machine's identification lamp.
type lamp interface {
	setLamp(ctx context.Context, on bool) error
}

// identify switches the lamp of a machine on or off, and returns its state.
func identify(ctx context.Context, m bmc.Machine, c connection, on bool) (State, error) {
	l, ok := c.(lamp)
	if !ok {
		return "", bmc.Errorf("its lamp needs a BMC with IPMI or Redfish, and not a program or Wake-on-LAN; "+
			"see its BMC's settings: samara node show %s", m.Name())
	}
	if _, err := bmc.RetryWhileBusy(ctx, func() (any, error) { return nil, l.setLamp(ctx, on) }); err != nil {
		return "", err
	}
	if on {
		return StateLampOn, nil
	}
	return StateLampOff, nil
}

// maxIdentifyInterval is the longest time, in seconds, for which Chassis Identify can light a lamp (IPMI 2.0, 28.5).
const maxIdentifyInterval = 255

// A timedIdentify is Chassis Identify without its optional byte "force identify on", which some BMCs refuse.
type timedIdentify struct{ chassis.ChassisIdentifyRequest }

func (t *timedIdentify) Pack() []byte { return []byte{t.IdentifyInterval} }

// setLamp does not read the lamp back, since its state is optional in Get Chassis Status.
func (i *ipmiBMC) setLamp(ctx context.Context, on bool) error {
	var response chassis.ChassisIdentifyResponse
	if !on {
		return i.Ask(ctx, &timedIdentify{}, &response) // for 0 seconds
	}
	// The interval is for BMCs that ignore the second byte: 0 would switch their lamp off.
	request := chassis.ChassisIdentifyRequest{IdentifyInterval: maxIdentifyInterval, ForceIdentifyOn: true}
	err := i.Ask(ctx, &request, &response)
	if !ipmi.IsRefusal(err) || errors.Is(err, bmc.ErrBusy) { // no completion code is specified for a BMC without that byte
		return err
	}
	if err := i.Ask(ctx, &timedIdentify{request}, &response); err != nil {
		return err
	}
	i.lampErr = bmc.Errorf("its BMC cannot keep the lamp on, so it goes off after %d seconds", maxIdentifyInterval)
	return nil
}

// An indicator is the lamp of a Redfish system or chassis. LocationIndicatorActive has replaced IndicatorLED in Redfish
// 2020.3. A raw value is nil only if the resource does not have the property.
type indicator struct {
	Active json.RawMessage `json:"LocationIndicatorActive"`
	LED    json.RawMessage `json:"IndicatorLED"`
	ETag   string          `json:"@odata.etag"`
}

func (r *redfishBMC) readIndicator(ctx context.Context, at redfish.Link) (i indicator, _ error) {
	etag, err := r.GetWithETag(ctx, at.Path, &i)
	i.ETag = cmp.Or(i.ETag, etag)
	return i, err
}

// ledValues returns the values of IndicatorLED by which a lamp is on or off, the best first. BMCs take only some of
// them. The lamp of a Dell is lit all the time, and blinks to identify the machine.
func (r *redfishBMC) ledValues(on bool) []string {
	if r.Vendor() == redfish.Dell {
		return map[bool][]string{true: {"Blinking"}, false: {"Off", "Lit"}}[on]
	}
	return map[bool][]string{true: {"Blinking", "Lit"}, false: {"Off"}}[on]
}

// lampPlaces returns the resources that may have the machine's lamp. The system is first, since several hosts may share
// a chassis.
func (r *redfishBMC) lampPlaces() []redfish.Link {
	enclosures := r.System.Links.Chassis
	return append([]redfish.Link{r.System.Link}, enclosures[:min(1, len(enclosures))]...)
}

// setLamp tries each property that the BMC has, until the lamp is as wanted. Some BMCs show a property in both places,
// and let only one of them be written.
func (r *redfishBMC) setLamp(ctx context.Context, on bool) error {
	var failed error
	for _, at := range r.lampPlaces() {
		has, err := r.readIndicator(ctx, at)
		failed = cmp.Or(failed, err)
		var changes []map[string]any
		if has.Active != nil {
			changes = append(changes, map[string]any{"LocationIndicatorActive": on})
		}
		if has.LED != nil {
			for _, value := range r.ledValues(on) {
				changes = append(changes, map[string]any{"IndicatorLED": value})
			}
		}
		for _, change := range changes {
			err := r.changeLamp(ctx, at, change, on)
			if err == nil || errors.Is(err, bmc.ErrBusy) {
				return err
			}
			failed = cmp.Or(failed, err)
		}
	}
	m := r.Machine
	return bmc.Errorf("%s does not switch the lamp (%w); check that its user may configure the machine, or use IPMI: "+
		"samara node set %s --bmc-driver lanplus", m.ItsBMC(), cmp.Or(failed, errors.New("it shows none")), m.Name())
}

// changeLamp sends one change, and reads the lamp back, since a BMC may answer 200 for a property that it ignores.
func (r *redfishBMC) changeLamp(ctx context.Context, at redfish.Link, change map[string]any, on bool) error {
	before, err := r.readIndicator(ctx, at) // an earlier change may have altered the ETag
	if err != nil {
		return err
	}
	if err := r.Patch(ctx, at.Path, before.ETag, change); err != nil {
		return err
	}
	for try := 0; ; try++ {
		lit, err := r.isLampOn(ctx)
		if err != nil || lit == on {
			return err
		}
		if try == 1 || retry.Sleep(ctx, overrideDelay) != nil {
			return errors.New("it has accepted the request, but the lamp has not changed")
		}
	}
}

// isLampOn reports whether any property shows that the lamp is on. It skips a chassis that cannot be read, if the
// system has a lamp.
func (r *redfishBMC) isLampOn(ctx context.Context) (bool, error) {
	found := false
	for _, at := range r.lampPlaces() {
		i, err := r.readIndicator(ctx, at)
		if err != nil && !found {
			return false, err
		}
		if string(i.Active) == "true" || slices.Contains(r.ledValues(true), redfish.TextOf(i.LED)) {
			return true, nil
		}
		found = i.Active != nil || i.LED != nil
	}
	return false, nil
}
