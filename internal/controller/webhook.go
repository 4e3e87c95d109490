package controller

import "github.com/samara-hpc/samara/internal/notify"

// openNotifier returns the notifier of this controller, which runs with the other services. dashboard is
// notify.Config.Dashboard.
func (s *services) openNotifier(dashboard func() string) *notify.Notifier {
	n := notify.New(notify.Config{
		State:     s.state,
		Log:       s.events,
		SealKey:   s.dir.sealKey,
		Dashboard: dashboard,
		Logger:    s.Logger,
	})
	s.run("notifications", n.Run)
	return n
}
