package rollout

import (
	"testing"

	"github.com/samara-hpc/samara/internal/bmc/power"
)

func TestAPlainPowerActionIsWarnedOfWhatItMeets(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.Hazards(power.Action(s.request[0]), []string{"c1"})
	}, `
		ask status, firmware, in flash => -
		ask off:
			firmware, in flash => c1: the firmware is being updated*
			health flash.running, dies => -
			bios, in bios, aborted => -
			firmware, aborted, unseen => -
			reboot c[1-2] => c1: this ends their part in operation reboot, which goes on with its other nodes
			reboot, in return => -
			reboot, in done => -
			reboot, boots => c1: this ends *
			reboot c2 c1 => -
			plan rollout, start => c1: this ends their part in rollout rollout*
			rollout => c1: this ends *
			rollout, boots => -
			rollout c1 c2, wave => -
			rollout c1 c2, wave, reports draining => c1: this ends *
			power-off => -
		ask on:
			reboot => -
			power-off => c1: operation power-off is still to switch them off*
			power-off c2 => -
			power-off, in done => -
			cluster-stop, finish => operation cluster-stop stops the cluster, so nodes take no jobs *
	`)
}

func TestOnlyAPlanThatBootsByTheFirmwareWarnsOfPendingSettings(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.PendingBIOS(s.one())
	}, `
		pending:
			plan rollout => c1: a boot by the firmware applies BIOS settings *
			plan rollout method=soft-reboot => -
			plan refresh => -
			plan bios => -
			plan power-off => -
	`)
}

func TestAnUpdateWarnsOfWritesThatItHasNotReadBack(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.view().Warnings
	}, `
		reboot, in reboot, aborted => -
		bios, skipped => -
		bios update.rollback=true, in bios:
			=> -
			aborted => c1: the new BIOS settings may have been written*
			halt failures => -
			skipped => c1: the change may have been written, and was not read back*
	`)
}
