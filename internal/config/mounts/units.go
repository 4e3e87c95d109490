package mounts

import (
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
)

// A Unit is a mount or swap unit of systemd. All values but Path are escaped for its file.
type Unit struct {
	Path                       string // that the unit is named after
	What, Where, Type, Options string
}

// Units returns the swap units of filesystems if swap is set, and otherwise their mount units. version is that of the
// overlays. fleet has already refused blanks, quotes and backslashes, which leaves the % of systemd's specifiers.
func Units(filesystems []fleet.Filesystem, swap bool, version int) ([]Unit, tagvalue.Faults) {
	r := tagvalue.Reader{Field: "filesystems", Version: version}
	escape := func(value string) string {
		if strings.Contains(value, "%") {
			r.FailAtVersion1("%q has a %%, which systemd would expand; use the overlay fstab", value)
		}
		return strings.ReplaceAll(value, "%", "%%")
	}
	var units []Unit
	devices := map[string]string{} // by Unit.Path
	for _, f := range filesystems {
		name := f.Path
		if swap {
			name = f.Device
		}
		if name == "" || swap != (f.Format == "swap") {
			continue
		}
		if other, taken := devices[name]; taken {
			r.Fail("%q and %q have the same path %s; give each its own", other, f.Device, name)
		}
		devices[name] = f.Device
		if len(mounttable.EscapePath(name)+".mount") > maxUnitName {
			r.Fail("%q is too long for the name of a unit; choose a shorter path", name)
		}
		units = append(units, Unit{name, escape(f.Device), escape(f.Path), f.Format, escape(f.MountOptions)})
	}
	return units, r.Faults
}

// maxUnitName is the limit of systemd.unit(5).
const maxUnitName = 255
