// Package bios reads and writes the BIOS settings of machines by Redfish.
package bios

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A biosResource is a resource Bios, or its settings object, which has the settings for the next boot. Some BMCs list
// all settings there, and others only those that change.
type biosResource struct {
	redfish.Link
	ETag              string `json:"@odata.etag"`
	AttributeRegistry string
	Attributes        map[string]json.RawMessage
	Settings          struct{ SettingsObject redfish.Link } `json:"@Redfish.Settings"`
	Oem               struct{ Dell struct{ Jobs redfish.Link } }
}

func readBIOSResource(ctx context.Context, r *redfish.Session, at redfish.Link) (b biosResource, err error) {
	etag, err := r.GetWithETag(ctx, at.Path, &b)
	b.Link, b.ETag = at, cmp.Or(etag, b.ETag)
	return b, err
}

// settingText returns the value of a setting as text. It is not ok if it is null, as passwords are, or a structure.
func settingText(raw json.RawMessage) (text string, ok bool) {
	if len(raw) == 0 || strings.ContainsRune("n[{", rune(raw[0])) {
		return "", false
	}
	if raw[0] == '"' {
		return redfish.TextOf(raw), true
	}
	return string(raw), true
}

// A State is the BIOS of a machine. The zero value is that of a BMC that shows none.
type State struct {
	present, next biosResource
	Settings      map[string]string // those that are shown
	pending       map[string]string // also those that are not
	Registry      Registry
}

// ErrNoSettings means that a BMC offers BIOS settings, and has none to show before the machine's next boot.
var ErrNoSettings = errors.New("it lists no BIOS settings now; most BMCs learn them when the machine boots")

// Read reads the present and the pending settings of a machine, and its registry.
func Read(ctx context.Context, r *redfish.Session, registries *RegistryCache) (State, error) {
	present, err := readBIOSResource(ctx, r, r.System.Bios)
	if err != nil {
		return State{}, redfish.UnlessAbsent(err)
	}
	if len(present.Attributes) == 0 {
		// Upstream OpenBMC has this resource only for an action. Without a settings object, nothing can be pending.
		mayLearn := present.Attributes != nil || present.AttributeRegistry != ""
		if mayLearn && (r.System.IsOff() || r.System.IsInPOST()) || present.Settings.SettingsObject.Path != "" {
			return State{}, ErrNoSettings
		}
		return State{}, nil
	}
	next, err := readBIOSResource(ctx, r, present.Settings.SettingsObject)
	if redfish.StatusOf(err) == http.StatusNotFound { // AMI has no settings object while no change is pending
		next.ETag = "*"
	}
	if err := redfish.UnlessAbsent(err); err != nil {
		return State{}, err
	}
	b := newBIOS(present, next)
	b.Registry, err = registries.registry(ctx, r, cmp.Or(present.AttributeRegistry, biosRegistry), b.Settings)
	if err != nil {
		return State{}, err // without it, a password might be shown
	}
	maps.DeleteFunc(b.Settings, func(name, _ string) bool {
		a, kept := b.Registry[name]
		return b.Registry != nil && !kept || a.IsPassword()
	})
	return b, nil
}

// biosRegistry is the name of the registry of a BIOS that names none, as that of OpenBMC.
const biosRegistry = "BiosAttributeRegistry"

func newBIOS(present, next biosResource) State {
	b := State{present: present, next: next, Settings: map[string]string{}, pending: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(present.Attributes)) {
		value, ok := settingText(present.Attributes[name])
		if ok && len(b.Settings) < fleet.MaxBaseline && isShown(name, value) {
			b.Settings[name] = value
		}
	}
	for name, raw := range next.Attributes {
		now, _ := settingText(present.Attributes[name])
		if value, ok := settingText(raw); ok && value != now && len(b.pending) < fleet.MaxBaseline {
			b.pending[name] = value
		}
	}
	return b
}

// Hidden stands in the place of a value that must not be shown.
const Hidden = "(hidden)"

// ShownPending returns the pending settings, with a placeholder for each value that must not be shown.
func (b State) ShownPending() map[string]string {
	shown := map[string]string{}
	for name, value := range b.pending {
		if _, kept := b.Settings[name]; !kept || !isShown(name, value) {
			value = Hidden
		}
		shown[cmp.Or(phrase.Cut(phrase.OneLine(name), fleet.MaxBaselineText), "?")] = value
	}
	return shown
}
