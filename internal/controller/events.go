package controller

import (
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/events"
)

// openEvents opens the log of events.
func (s *services) openEvents(fleet.Cluster) error {
	s.events = events.Open(events.Config{Dir: s.dir.path("events"), Controller: s.me.ID, Logger: s.Logger})
	s.run("events", s.events.Run)
	return nil
}
