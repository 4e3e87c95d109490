package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Node is a machine that boots from Samara. The tags describe its fields: see Field.
//
//nolint:lll // a tag cannot be folded
type Node struct {
	Name     string   `json:"name"`
	Comment  string   `json:"comment,omitempty" warewulf:"comment" heading:"labels" applied:"TestLabelsSelectNodes" doc:"free text"`
	Profiles []string `json:"profiles,omitempty" warewulf:"profiles" heading:"labels" applied:"TestAgentsAreToldWhatProfilesSay" doc:"profiles whose settings apply below its own, the last one first; ~NAME removes one that another profile adds"`
	Settings
	AssetKey string    `json:"asset_key,omitempty" warewulf:"asset key" field:"node-only" heading:"trust" applied:"TestOnlyTheChassisWithTheAssetKeyBoots" doc:"asset tag of the chassis, which a machine must report to boot as this node"`
	Discover time.Time `json:"discover,omitzero" warewulf:"discoverable" field:"node-only" applied:"TestScriptOfAMachineThatIsBeingDiscovered" doc:"until when an unknown machine may become this node"` // SetDiscoverable sets it
	Revision Revision  `json:"revision,omitempty"`                                                                                                                                                       // of the last change to this node
	Created  Revision  `json:"created,omitempty"`                                                                                                                                                        // when it was added; another node of the same name has another one

	UUID string `json:"uuid,omitempty" since:"14" field:"node-only" heading:"network" applied:"uuidIdentifiesAMachine" doc:"SMBIOS UUID, by which DHCP finds the machine if it cannot by its MAC address"`

	// Managed are the fields that Samara itself wrote, by path. An Edit keeps those whose values it does not change.
	Managed map[string]ManagedField `json:"managed,omitempty" since:"10" field:"-"`
}

// check validates n without the rest of the state.
func (n Node) check() error {
	if err := CheckName("node", n.Name); err != nil {
		return err
	}
	err := n.Settings.check()
	if err == nil && n.MaxDown != "" {
		err = inField("max_down", fmt.Errorf("%w field of a node: a budget is for the nodes of a profile; "+
			"set it with samara profile set", ErrInvalid))
	}
	if err == nil {
		err = cmp.Or(inField("asset_key", checkText("asset key", n.AssetKey, 128)), inField("uuid", checkUUID(n.UUID)))
	}
	if err == nil {
		err = checkCommentAndProfiles(n.Comment, n.Profiles)
	}
	return err
}

// checkCommentAndProfiles validates what nodes and profiles have beside their settings.
func checkCommentAndProfiles(comment string, profiles []string) error {
	if err := checkText("comment", comment, 1024); err != nil {
		return inField("comment", err)
	}
	return inField("profiles", checkProfileNames(profiles))
}

func checkProfileNames(profiles []string) error {
	if len(profiles) > maxProfileNames {
		return fmt.Errorf("%w list: %d, at most %d", ErrInvalid, len(profiles), maxProfileNames)
	}
	for _, p := range profiles {
		if err := CheckLabel("profile", strings.TrimPrefix(p, "~")); err != nil {
			return err
		}
	}
	return nil
}

// Interface returns n's interface with that MAC.
func (n Node) Interface(m MAC) (Interface, bool) {
	i := slices.IndexFunc(n.Interfaces, func(i Interface) bool { return i.MAC == m })
	if i < 0 || m == (MAC{}) {
		return Interface{}, false
	}
	return n.Interfaces[i], true
}

// Netboots reports whether controllers boot n, with the settings of its profiles, from a network. If not, another server may.
// If n boots its own disk, it reports whether they give it its address.
func (n Node) Netboots(on Network) bool {
	if n.Netboot != nil {
		return *n.Netboot
	}
	return !on.MigrateFrom.IsValid()
}

// BootMACs returns the MAC addresses by which controllers boot n, with the settings of its profiles, from a network.
func (n Node) BootMACs(on Network) []MAC {
	var all []MAC
	for _, i := range n.Interfaces {
		if i.MAC != (MAC{}) && on.Has(i) && n.Netboots(on) {
			all = append(all, i.MAC)
		}
	}
	return all
}

// SetCommand returns the command that sets flags, such as "--ip ADDRESS", of the node's interface i.
func (n Node) SetCommand(i Interface, flags string) string {
	if i.Name != "default" { // the default of --interface
		flags = "--interface " + i.Name + " " + flags
	}
	return "samara node set " + n.Name + " " + flags
}

// WithoutSecrets returns n without the fields that can be written and not read.
func (n Node) WithoutSecrets() Node {
	n.BMC.Password = nil
	return n
}

// clone returns a copy of n that shares no memory with it.
func (n Node) clone() Node {
	n.Profiles = append([]string(nil), n.Profiles...) // nil if it is empty
	n.Settings = n.Settings.clone()
	return n
}
