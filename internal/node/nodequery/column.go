package nodequery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A Cluster is what tables are made from.
type Cluster struct {
	State    fleet.State
	Nodes    []*fleet.Node // with the settings of their profiles
	Grid     nodestate.Grid
	Machines inventory.Machines

	// Mask returns what may be shown of a setting, and so be filtered and sorted. If it is nil, all may be.
	Mask func(path, value string) string
}

// A TableColumn is a column that a table of nodes has or can have.
type TableColumn struct {
	Name  string `json:"name"`            // that of a usual column, or the path of a setting, such as tags.role
	Title string `json:"title"`           // for people
	Usual bool   `json:"usual,omitempty"` // it is offered although no node may have a value

	value func(*fleet.Node) string
}

// defaultColumns are shown unless a query names others.
const defaultColumns = "state,rack,profiles,running,address,mac,serial,comment"

// usualColumns returns the columns that are observed or computed, and the settings that most sites use.
func (c Cluster) usualColumns() []TableColumn {
	usual := func(name, title string, value func(*fleet.Node) string) TableColumn {
		return TableColumn{Name: name, Title: title, Usual: true, value: value}
	}
	primary := func(n *fleet.Node) fleet.Interface {
		port, _ := c.State.Primary(n.Settings)
		return port
	}
	machine := func(n *fleet.Node) inventory.View { return c.Machines.Of(n.Name).View(n.Name) }
	serial := func(n *fleet.Node) string { return cmp.Or(machine(n).Serial, n.Tags["serial"]) }
	return []TableColumn{
		usual("name", "Node", func(n *fleet.Node) string { return n.Name }),
		usual("state", "State", func(n *fleet.Node) string { return stateText(c.Grid[n.Name]) }),
		usual("jobs", "Jobs", func(n *fleet.Node) string { return c.Grid[n.Name].Jobs }),
		usual("rack", "Rack", func(n *fleet.Node) string { return n.Rack }),
		usual("groups", "Groups", func(n *fleet.Node) string { return strings.Join(n.AllGroups(), " ") }),
		usual("profiles", "Profiles", func(n *fleet.Node) string { return strings.Join(n.Profiles, " ") }),
		usual("image", "Image", func(n *fleet.Node) string { return n.Image.String() }),
		usual("running", "Running", func(n *fleet.Node) string { return c.Grid[n.Name].Running.String() }),
		usual("address", "Address", func(n *fleet.Node) string { return addressText(c.State.AddressOf(primary(n))) }),
		usual("mac", "MAC address", func(n *fleet.Node) string { return primary(n).MAC.String() }),
		usual("bmc.address", "BMC address", func(n *fleet.Node) string { return addressText(n.BMC.Address) }),
		usual("serial", "Serial number", serial),
		usual("vendor", "Vendor", func(n *fleet.Node) string { return machine(n).Vendor }),
		usual("model", "Model", func(n *fleet.Node) string { return machine(n).Model }),
		usual("comment", "Comment", func(n *fleet.Node) string { return n.Comment }),
	}
}

// stateText returns the label of a node and its conditions, so that a filter finds these too.
func stateText(c nodestate.Cell) string {
	text := strings.Join(append([]string{c.Label()}, c.ServiceWords()...), ", ")
	if c.Flapping && c.Label() != nodestate.LabelFlapping {
		text += ", flapping"
	}
	if c.Degraded {
		text += ", degraded"
	}
	if c.Pending {
		text += ", awaiting rollout"
	} else if c.RebootPending != "" {
		text += ", reboot pending (" + c.RebootPending + ")"
	}
	return text
}

// column returns the column with a name. The error wraps fleet.ErrInvalid.
func (c Cluster) column(name string) (TableColumn, error) {
	for _, usual := range c.usualColumns() {
		if usual.Name == name {
			return usual, nil
		}
	}
	if !isSetting(name) {
		return TableColumn{}, fmt.Errorf("%w column %.80q: want one such as state or serial, "+
			"or the path of a setting that is no secret, such as tags.role", fleet.ErrInvalid, name)
	}
	value := func(n *fleet.Node) string {
		text, isSet := n.Value(name)
		if isSet && c.Machines.Of(n.Name).HidesField(name) {
			return bios.Hidden
		}
		if c.Mask != nil {
			return c.Mask(name, text)
		}
		return text
	}
	return TableColumn{Name: name, Title: name, value: value}, nil
}

// isSetting reports whether a path is that of a setting that can be a column.
func isSetting(path string) bool {
	f, ok := fleet.FieldByPath(path)
	return ok && !f.Secret && !strings.ContainsAny(path, ",*")
}

// Columns returns the usual columns, and then by name one for each other setting that a node has.
func (c Cluster) Columns() []TableColumn {
	paths := map[string]bool{}
	for _, n := range c.Nodes {
		for path := range n.Values() {
			paths[path] = true
		}
	}
	columns := c.usualColumns()
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		if column, err := c.column(path); err == nil && !column.Usual {
			columns = append(columns, column)
		}
	}
	return columns
}
