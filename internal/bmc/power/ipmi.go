package power

import (
	"context"
	"errors"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/chassis"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/ipmi"
)

// An ipmiBMC switches a machine by IPMI.
type ipmiBMC struct {
	*ipmi.Session
	optionalSteps
}

// A chassisControl is what an action sends by IPMI (IPMI 2.0, 28.3).
type chassisControl struct {
	code chassis.ChassisControl
	name string
}

var chassisControls = map[Action]chassisControl{
	On:    {chassis.ChassisControlPowerUp, "power up"},
	Off:   {chassis.ChassisControlPowerDown, "power down"},
	Soft:  {chassis.ChassisControlSoftShutdown, "soft shutdown"},
	Cycle: {chassis.ChassisControlPowerCycle, "power cycle"},
	Reset: {chassis.ChassisControlHardReset, "hard reset"},
}

// errNoCycle means that a BMC lacks the power cycle, which IPMI makes optional. Only a refusal shows that.
var errNoCycle = errors.New("the BMC has no power cycle")

func (i *ipmiBMC) state(ctx context.Context) (State, error) {
	var s chassis.GetChassisStatusResponse
	if err := i.Ask(ctx, &chassis.GetChassisStatusRequest{}, &s); err != nil {
		return "", err
	}
	if s.PowerIsOn {
		return StateOn, nil
	}
	return StateOff, nil
}

func (i *ipmiBMC) act(ctx context.Context, a Action, netboot bool) error {
	if netboot {
		// Many BMCs drop the override after a minute without a chassis command, so the two come together.
		switch err := i.overrideBoot(ctx); {
		case ipmi.HasCode(err, types.CodeNodeBusy, types.CodeCannotProvideResponseBMCInitialize):
			return err
		case err != nil:
			i.overrideErr = errNoOverride(err)
		default:
			i.overrideErr = i.verifyOverride(ctx)
		}
	}
	request := &chassis.ChassisControlRequest{ChassisControl: chassisControls[a].code}
	err := i.Ask(ctx, request, &client.CommandRawResponse{})
	if a == Cycle && ipmi.HasCode(err, types.CodeRequestDataFieldInvalid, types.CodeParameterOutOfRange) {
		return errNoCycle
	}
	if (a == Cycle || a == Reset) && ipmi.HasCode(err, types.CodeNotSupported) { // "in the present state"
		if now, _ := i.state(ctx); now == StateOff { // it has gone off since its state was read
			return i.act(ctx, On, netboot)
		}
	}
	return err
}

// overrideBoot makes the machine boot from the network once (IPMI 2.0, table 28-14).
func (i *ipmiBMC) overrideBoot(ctx context.Context) error {
	set := func(parameter types.BootOptionParamSelector, data []byte) error {
		request := &chassis.SetSystemBootOptionsParamRequest{ParamSelector: parameter, ParamData: data}
		return i.Ask(ctx, request, &client.CommandRawResponse{})
	}
	// Firmware may ignore an override that it has marked as handled. A mask and a value clear that mark, which not all
	// BMCs have.
	_ = set(types.BootOptionParamSelector_BootInfoAcknowledge, []byte{1, 1})
	flags := types.BootOptionParam_BootFlags{
		BootFlagsValid:     true,
		BIOSBootType:       types.BIOSBootTypeEFI,
		BootDeviceSelector: types.BootDeviceSelectorForcePXE,
	}
	if i.Machine.BootMode == fleet.BootLegacy {
		flags.BIOSBootType = types.BIOSBootTypeLegacy
	}
	return set(types.BootOptionParamSelector_BootFlags, flags.Pack())
}

// verifyOverride reads the boot flags back. The error is a warning.
func (i *ipmiBMC) verifyOverride(ctx context.Context) error {
	var r chassis.GetSystemBootOptionsParamResponse
	request := &chassis.GetSystemBootOptionsParamRequest{ParamSelector: types.BootOptionParamSelector_BootFlags}
	if err := i.Ask(ctx, request, &r); err != nil {
		return errUnverifiedOverride(err)
	}
	var flags types.BootOptionParam_BootFlags
	if err := flags.Unpack(r.ParamData); err != nil {
		return errUnverifiedOverride(err)
	}
	isValid := flags.BootFlagsValid || r.ParamData[0] == 0 // OpenIPMI stores only the device, and has zeros before it
	if !isValid || flags.BootDeviceSelector != types.BootDeviceSelectorForcePXE {
		return errNoOverride(errNotKept)
	}
	return nil
}
