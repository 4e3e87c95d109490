package api

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// renamesOf returns the renames of the node that sent r since it enrolled. Its certificate keeps the name of that time.
func (s *Server) renamesOf(r *Request, state fleet.State) []difference.Rename {
	path := s.renames.Follow(state, r.Name, r.Boot.Created, r.Boot.Enrolled)
	if len(path) == 0 || !path[0].Reused {
		return path
	}
	// Two machines have had this name, and the clocks of controllers alone must not decide which one this is.
	if !slices.Contains(path[0].Addresses, r.Remote().Addr()) {
		return nil
	}
	return path
}

// isOtherMachine reports whether the sender of r is the machine of another node than n, although its certificate fits
// n. That is so after a swap of names that renamesOf cannot follow.
func (s *Server) isOtherMachine(r *Request, state fleet.State, n fleet.Node) bool {
	if slices.ContainsFunc(n.Interfaces, func(i fleet.Interface) bool { return i.HasAddress(r.Remote().Addr()) }) {
		return false
	}
	mac, known := s.Journal.MACOfBoot(n.Name, r.Boot.ID)
	owner, owned := state.NodeByMAC(mac)
	return known && owned && owner.Name != n.Name
}

// isLatestBoot reports whether c's certificate belongs to the latest boot of its node. For a renamed node, only boots
// count that enrolled under one of its names while it had that name: the others are of other machines.
func (s *Server) isLatestBoot(c caller, path []difference.Rename) bool {
	boot := observe.Enrollment{Node: c.Name, BootID: c.Boot.ID, At: c.Boot.Enrolled}
	if len(path) == 0 {
		return s.Enrollments.Accept(boot)
	}
	since := c.Boot.Enrolled
	for _, r := range path {
		if at := s.Enrollments.Last(r.From.Name); at.After(since) && at.Before(r.At) {
			return false
		}
		since = r.At
	}
	// The boots from before the rename are compared under a key that no node has as its name.
	boot.Node = fmt.Sprintf("%s@%d", c.Name, path[0].Revision)
	return !s.Enrollments.Last(path[len(path)-1].To.Name).After(since) && s.Enrollments.Accept(boot)
}
