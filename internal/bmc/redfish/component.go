package redfish

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Component is any resource that describes a part, or that links to parts. Each schema has some of the properties.
type Component struct {
	Link
	Name, Description, Manufacturer, Model, PartNumber, SerialNumber string
	FirmwareVersion, FirmwarePackageVersion, Revision, Version       string

	Status                     struct{ State string }
	Location, PhysicalLocation struct{ PartLocation struct{ ServiceLabel string } }
	Links                      struct{ ActiveSoftwareImage Link }
	PCIeInterface              lanes
	SystemInterface            struct{ PCIe lanes }

	ProcessorType, Socket    string
	ProcessorID              struct{ MicrocodeInfo, EffectiveFamily string }
	TotalCores, TotalThreads int

	DeviceLocator                                 string
	CapacityMiB, CapacityBytes, OperatingSpeedMhz int64

	Processors, NetworkAdapters, PCIeDevices Link
	Controllers, StorageControllers          []Component
	Drives                                   []Link
	JobType, JobState                        string

	Oem struct {
		Hpe        struct{ DeviceContext string }
		Lenovo     struct{ SystemBoardSerialNumber string }
		Supermicro struct{ BoardSerialNumber string }
	}
}

type lanes struct{ LanesInUse, MaxLanes int }

func (l lanes) Width() string { return phrase.LinkWidth(l.LanesInUse, l.MaxLanes) }

// UnlessAbsent returns nil for an error that means that the BMC has no such resource.
func UnlessAbsent(err error) error {
	if errors.Is(err, ErrNoLink) || StatusOf(err) == http.StatusNotFound {
		return nil
	}
	return err
}

// ReadComponents returns the members of a collection, or nil if the BMC has no such collection. The plain collection
// decides which members there are, since BMCs expand only some of them, or none.
func (r *Session) ReadComponents(ctx context.Context, collection Link) ([]Component, error) {
	links, err := Members[Link](ctx, r, collection.Path)
	if err != nil && len(links) == 0 {
		return nil, UnlessAbsent(err)
	} else if err != nil {
		return nil, err
	}
	var expanded []Component
	if len(links) > 2 && r.client.Service.ProtocolFeaturesSupported.ExpandQuery.NoLinks {
		expanded, _ = Members[Component](ctx, r, collection.Path+"?$expand=.($levels=1)") // then each one is read
	}
	return r.ReadLinked(ctx, links, expanded)
}

// ReadLinked returns the resources behind links, sorted by path and without absent parts. It asks only for those that
// are not among expanded.
func (r *Session) ReadLinked(ctx context.Context, links []Link, expanded []Component) ([]Component, error) {
	if len(links) > fleet.MaxParts {
		return nil, fmt.Errorf("a collection has more than %d members", fleet.MaxParts)
	}
	all := []Component{}
	byPath := func(a, b Link) int { return strings.Compare(a.Path, b.Path) }
	for _, l := range slices.Compact(slices.SortedFunc(slices.Values(links), byPath)) {
		var c Component
		if i := slices.IndexFunc(expanded, func(c Component) bool { return c.Link == l && c.Name != "" }); i >= 0 {
			c = expanded[i]
		} else if err := r.Get(ctx, l.Path, &c); err != nil {
			return nil, fmt.Errorf("%.100s: %w", l.Path, err)
		}
		// A GB200 calls firmware absent that it has a version of.
		c.Link = l
		if c.Status.State != "Absent" || c.Version != "" {
			all = append(all, c)
		}
	}
	return all, nil
}
