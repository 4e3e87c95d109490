package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The settings firmware and bios are the baseline of a node: what its machine must have below the operating system.

// Limits on each of the two settings. A BIOS has up to 500 settings, and some have thousands of debug options.
const (
	MaxBaseline     = 4096
	MaxBaselineText = 256 // bytes of a name, and of a value
)

// HasBaseline reports whether a node of s has the setting firmware or bios.
func (s State) HasBaseline(n Node) bool {
	return lastValue(s, n, func(s Settings) bool { return len(s.Firmware)+len(s.BIOS) > 0 })
}

// WritesBIOS reports whether rollouts may write BIOS settings.
func (s State) WritesBIOS() bool { return isOn(s.Services().BIOSWrite) }

var withoutSeparators = strings.NewReplacer("_", "", "-", "", " ", "", ".", "")

// IsSecretBIOSSetting reports whether the name of a BIOS setting suggests a password, its hash or a key. Such a setting
// is never stored or shown.
func IsSecretBIOSSetting(name string) bool {
	name = strings.ToLower(withoutSeparators.Replace(name))
	return slices.ContainsFunc([]string{
		"password", "passwd", "pwd", "passphrase", "secret", "credential", "privatekey", "presharedkey", "authkey",
	}, func(word string) bool { return strings.Contains(name, word) })
}

// A BaselineVerdict is a controller's answer to a node whose HealthPolicy has Baseline.
type BaselineVerdict struct {
	Failure string `json:"failure,omitempty"` // why the node must be quarantined
	// Provisional means that the machine has not been read in this boot yet. Failure is then about an earlier reading.
	Provisional bool `json:"provisional,omitempty"`
}

func (s Settings) checkBaseline() error {
	for _, name := range sortedKeys(s.BIOS) {
		if IsSecretBIOSSetting(name) {
			return inField("bios", fmt.Errorf("%w BIOS setting %.80q: Samara stores no passwords of a BIOS, "+
				"nor their hashes; leave it out", ErrInvalid, name))
		}
	}
	return cmp.Or(inField("firmware", checkBaselineValues(s.Firmware)), inField("bios", checkBaselineValues(s.BIOS)))
}

func checkBaselineValues(values map[string]string) error {
	if len(values) > MaxBaseline {
		return fmt.Errorf("%w baseline: %d entries, at most %d", ErrInvalid, len(values), MaxBaseline)
	}
	if _, nameless := values[""]; nameless {
		return fmt.Errorf("%w baseline: an entry has no name", ErrInvalid)
	}
	return checkEntries(values, func(name, value string) error {
		return cmp.Or(checkText("name", name, MaxBaselineText), checkText("value", value, MaxBaselineText))
	})
}
