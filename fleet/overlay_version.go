package fleet

import (
	"fmt"
	"strconv"
)

// OverlayVersion is the newest version of the overlays that come with Samara, and of the rules by which a node's files
// are put together. A new cluster starts with it. An existing one keeps its version until a SetOverlayVersion, so that
// an upgrade alone changes no file of a node. docs/how-to/upgrading.md lists the differences.
const OverlayVersion = 4

// kindOverlayVersion is the Operation.Kind of a SetOverlayVersion.
const kindOverlayVersion = "overlay version"

// OverlayVersion returns the version with which the files of nodes are rendered.
func (s State) OverlayVersion() int {
	if s.cluster == nil {
		return 1
	}
	return max(1, s.cluster.OverlayVersion)
}

// SetOverlayVersion changes the version with which the files of nodes are rendered.
type SetOverlayVersion struct {
	Version int `json:"version"`
}

// Kind implements Command.
func (SetOverlayVersion) Kind() string { return "overlay.version" }

func (c SetOverlayVersion) format() int { return overlayVersionFormat(c.Version) }

func (c Cluster) format() int { return overlayVersionFormat(c.OverlayVersion) }

// overlayVersionFormat returns the format that brought an overlay version, or 0 if any that has the field will do.
func overlayVersionFormat(version int) int { return map[int]int{3: 3, 4: 18}[version] }

func (c SetOverlayVersion) apply(s State, _ entryContext) (State, error) {
	was := s.OverlayVersion()
	switch {
	case s.cluster == nil:
		return s, errNoCluster()
	case c.Version < 1 || c.Version > OverlayVersion:
		return s, fmt.Errorf("%w overlay version %d: want 1 to %d", ErrInvalid, c.Version, OverlayVersion)
	case c.Version == was:
		return s, nil
	}
	s = s.withOverlayVersion(c.Version)
	s.operation = &Operation{Kind: kindOverlayVersion, Name: strconv.Itoa(c.Version), Action: "set", Was: was}
	return s, nil
}

func (s State) withOverlayVersion(version int) State {
	cluster := *s.cluster
	cluster.OverlayVersion = version
	s.cluster = &cluster
	return s
}

// withOverlayVersionAt returns s with the overlay version that it had at a revision of its history.
func (s State) withOverlayVersionAt(rev Revision) State {
	for r := range s.history.records.backward() {
		if r.Revision <= rev {
			break
		}
		if o := r.Operation; o != nil && o.Kind == kindOverlayVersion {
			s = s.withOverlayVersion(o.Was)
		}
	}
	return s
}
