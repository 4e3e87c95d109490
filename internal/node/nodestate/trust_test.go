package nodestate

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestTheLastLoaderShowsWhatSecureBootRefuses(t *testing.T) {
	for loader, want := range map[string]string{
		"snponly.efi":          "probably Secure Boot is on, which needs: samara node set n3 --secure-boot",
		"undionly.kpxe":        "2 min: is TCP 7601 open",
		fleet.LoaderShim:       "this shim is revoked",
		fleet.LoaderGRUB:       "shim refuses a GRUB",
		fleet.LoaderMokManager: "MokManager waits on the screen of n3",
	} {
		b := bootTo(fleet.PhaseLoader, time.Hour)
		b.Phases[len(b.Phases)-1].Detail = loader + " by TFTP"
		d := nodeObservation{node: fleet.Node{Name: "n3"}, boot: b, placeholders: testSite}.diagnose(diagnosed)
		if !strings.Contains(d.reason.Text, want) {
			t.Errorf("%s: got %q, want %q", loader, d.reason.Text, want)
		}
	}
}

func TestAMachineAtGRUBsPromptIsToldToReset(t *testing.T) {
	for _, loader := range []string{fleet.LoaderShim, fleet.LoaderGRUB} {
		b := bootTo(fleet.PhaseLoader, time.Hour)
		b.Phases[len(b.Phases)-1].Detail = loader + " by TFTP"
		d := nodeObservation{node: fleet.Node{Name: "n3"}, boot: b, placeholders: testSite}.diagnose(diagnosed)
		if want := "GRUB's prompt, and only needs a reset: samara power cycle n3"; !strings.HasSuffix(d.reason.Text, want) {
			t.Errorf("%s: got %q, want %q", loader, d.reason.Text, want)
		}
	}
	node := fleet.Node{Name: "n3", Settings: fleet.Settings{SecureBoot: new(true)}}
	d := nodeObservation{node: node, boot: bootTo(fleet.PhaseDHCP, time.Hour), placeholders: testSite}.diagnose(diagnosed)
	if !strings.Contains(d.reason.Text, "GRUB's prompt") {
		t.Errorf("if only the failed controller knew of the loaders: got %q, want GRUB's prompt as a cause", d.reason.Text)
	}
	node.SecureBoot = nil
	d = nodeObservation{node: node, boot: bootTo(fleet.PhaseDHCP, time.Hour), placeholders: testSite}.diagnose(diagnosed)
	if strings.Contains(d.reason.Text, "GRUB") {
		t.Errorf("without Secure Boot: got %q, want no word of GRUB", d.reason.Text)
	}
}

var (
	enrolledTPM = fleet.EnrolledTPM{Node: "n1", Key: fleet.Digest{1}, Firmware: fleet.Firmware{Programs: 1}}

	verifiedBoot = fleet.Attestation{
		Result: fleet.AttestationVerified, TPM: enrolledTPM.Key, Firmware: enrolledTPM.Firmware,
	}
	otherTPM = fleet.Attestation{Result: fleet.AttestationFailed, Reason: "another TPM", TPM: fleet.Digest{2},
		Unaccepted: true}
	noTPM = fleet.Attestation{Result: fleet.AttestationFailed, Reason: "no TPM"}
)

// withFirmware returns an attestation of the enrolled TPM.
func withFirmware(result fleet.AttestationResult, f fleet.Firmware, unaccepted bool) fleet.Attestation {
	return fleet.Attestation{
		Result: result, Reason: "measured", TPM: enrolledTPM.Key, Firmware: f, Unaccepted: unaccepted,
	}
}

// attested gives the node of a scene a mode, an enrolled TPM, and a boot that enrolled two hours ago with a result.
func attested(mode fleet.AttestationMode, a fleet.Attestation) func(*scene) {
	return func(s *scene) {
		s.node.Attestation, s.node.SecureBoot, s.boot.Attestation = mode, new(true), a
		s.boot.Phases[fleet.PhaseManifest.Order()].At = before(2 * time.Hour)
		s.commands = append(s.commands, fleet.EnrollTPM{TPM: enrolledTPM})
	}
}

func refused(a fleet.Attestation, ago time.Duration) func(*scene) {
	return func(s *scene) {
		s.warnings = append(s.warnings, fleet.Warning{
			Node: "n1", Phase: fleet.PhaseAgent, Reason: "refused", Attestation: a, First: before(ago), At: before(ago),
		})
	}
}

func TestTrustInANodeAndWhatAPersonMayAccept(t *testing.T) {
	const log, require = fleet.AttestationLog, fleet.AttestationRequire
	const verified, failed = fleet.AttestationVerified, fleet.AttestationFailed
	good := attested(require, verifiedBoot)
	identified := withFirmware(fleet.AttestationIdentified, enrolledTPM.Firmware, false)
	board, cards := fleet.Firmware{Code: fleet.Digest{1}}, fleet.Firmware{OptionROMs: fleet.Digest{1}}
	programs := func(n int) fleet.Attestation { return withFirmware(failed, fleet.Firmware{Programs: n}, true) }
	secure := func(setting bool, is fleet.SecureBootState) func(*scene) {
		return func(s *scene) { s.node.SecureBoot, s.boot.SecureBoot = &setting, is }
	}
	for name, c := range map[string]struct {
		change func(*scene)
		want   string // the state, and what is new
		cause  Cause
		text   string
	}{
		"off":                    {attested(fleet.AttestationOff, otherTPM), "off", 0, ""},
		"verified":               {good, "verified", 0, ""},
		"dead":                   {allOf(attested(require, otherTPM), switchedOff), "unchecked", 0, ""},
		"before its agent":       {allOf(attested(log, fleet.Attestation{}), unseen), "unchecked", 0, ""},
		"booted before the mode": {attested(log, fleet.Attestation{}), "unchecked", NotAttested, "booted before"},
		"identified":             {attested(log, identified), "identified", 0, ""},
		"only identified":        {attested(require, identified), "identified", NotAttested, "booted before"},
		"another TPM":            {attested(log, otherTPM), "failed, TPM", NotAttested, "another TPM"},
		"no TPM":                 {attested(log, noTPM), "failed", NotAttested, "no TPM"},
		"another program":        {attested(log, programs(2)), "failed, firmware", NotAttested, "measured"},
		"accepted since":         {attested(log, programs(1)), "failed", NotAttested, "boot it again"},
		"a new board firmware": {
			attested(log, withFirmware(verified, board, false)), "verified, firmware", NewFirmware, "of the board's",
		},
		"a new card firmware": {
			attested(log, withFirmware(verified, cards, false)), "verified, firmware", NewFirmware,
			"of the firmware of its cards",
		},

		"a refused machine": {
			allOf(good, unseen, refused(otherTPM, 0)), "refused, TPM", NotAdmitted, "refused",
		},
		"one of a day ago": {
			allOf(good, unseen, refused(otherTPM, switchedOffAfter)), "refused, TPM", NotAdmitted, "refused",
		},
		"one of longer ago":      {allOf(good, unseen, refused(otherTPM, switchedOffAfter+1)), "unchecked", 0, ""},
		"one that is accepted":   {allOf(good, unseen, refused(programs(1), 0)), "unchecked", 0, ""},
		"one that need not pass": {allOf(attested(log, noTPM), unseen, refused(otherTPM, 0)), "unchecked", 0, ""},
		"a second machine": {
			allOf(good, refused(otherTPM, warningFor)), "verified, in use", NotAdmitted, "gets no certificate",
		},
		"one that has gone": {allOf(good, refused(otherTPM, warningFor+1)), "verified", 0, ""},
		"one after the last report": {
			allOf(good, refused(otherTPM, 0)), "verified, TPM", NotAdmitted, "gets no certificate",
		},
		"one before the enrollment": {allOf(good, switchedOff, refused(otherTPM, 3*time.Hour)), "unchecked", 0, ""},
		"one beside a dead machine": {
			allOf(good, dead, refused(otherTPM, time.Minute)), "refused, TPM", NotAdmitted, "refused",
		},
		"another warning": {allOf(good, warned(fleet.PhaseAgent, 0)), "verified", 0, ""},

		"without Secure Boot":     {secure(true, fleet.SecureBootOff), "off", SecureBootOff, "Secure Boot off"},
		"without the need for it": {secure(false, fleet.SecureBootOff), "off", 0, ""},
	} {
		checkConditions(t, name, c.change, c.cause, c.text)
		o, n := observeScene(t, c.change)
		trust := TrustOf(o.state, n, o.latest["n1"], o.warnings["n1"], diagnosed)
		got := trust.State
		if tpm, isNew, err := trust.NewTPM(); errors.Is(err, fleet.ErrInUse) {
			got += ", in use"
		} else if isNew && tpm.Key == otherTPM.TPM {
			got += ", TPM"
		} else if isNew {
			got += ", a wrong TPM"
		}
		if _, isNew := trust.NewFirmware(); isNew {
			got += ", firmware"
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestSecureBootIsSuspectedOnlyWhereItCanStopABoot(t *testing.T) {
	for name, c := range map[string]struct {
		uses         bool
		phase        fleet.Phase
		dhcp, detail string
		want         string
	}{
		"a kernel with it":       {true, fleet.PhaseKernel, "", "", "shim refuses the kernel's"},
		"a kernel without it":    {false, fleet.PhaseKernel, "", "", "too little RAM"},
		"a script with it":       {true, fleet.PhaseScript, "", fleet.LoaderShim, "kernel not fetched"},
		"iPXE has run":           {false, fleet.PhaseLoader, "iPXE UEFI", "snponly.efi", "2 min: is TCP"},
		"iPXE has not run":       {false, fleet.PhaseLoader, "UEFI", "iPXE.efi", "probably Secure Boot is on"},
		"another signed program": {true, fleet.PhaseLoader, "UEFI", "other.efi", "2 min: is TCP"},
	} {
		b := bootTo(c.phase, time.Hour)
		b.Phases[fleet.PhaseDHCP.Order()].Detail, b.Phases[c.phase.Order()].Detail = c.dhcp, c.detail
		n := fleet.Node{Settings: fleet.Settings{SecureBoot: &c.uses}}
		if got := (nodeObservation{node: n, boot: b}).diagnose(diagnosed).reason.Text; !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
