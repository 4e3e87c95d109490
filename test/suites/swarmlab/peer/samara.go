package peer

import (
	"context"
	"log/slog"
	"os"

	"github.com/samara-hpc/samara/bootagent"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/lab"
)

// runSamara runs the code of a booted node's agent.
func runSamara(ctx context.Context, c Config, events *eventWriter) error {
	if err := events.ready(ctx); err != nil {
		return err
	}
	proved := make(chan error, 1)
	attending, stop := context.WithCancel(ctx)
	defer stop()
	err := bootagent.RunPeer(attending, slog.New(slog.NewTextHandler(os.Stderr, nil)), bootagent.PeerConfig{
		CommandLine: c.Boot,
		Interface:   lab.Port,
		Dir:         c.Dir,
		OnEnrolled:  func() { events.write(Event{Kind: Started}) },
		OnProgress:  func(p seeder.Progress) { events.write(samaraProgress(Progress, p)) },
		OnComplete: func(p seeder.Progress) {
			events.write(samaraProgress(Whole, p))
			if c.Unproved {
				return
			}
			go func() {
				err := prove(c.Image, c.ImageFile())
				if proved <- err; err != nil {
					stop()
					return
				}
				events.write(Event{Kind: Proved})
			}()
		},
	})
	if ctx.Err() == nil && attending.Err() != nil {
		return <-proved
	}
	return err
}

func samaraProgress(k Kind, p seeder.Progress) Event {
	return Event{
		Kind:        k,
		FirstPiece:  p.FirstPiece,
		Have:        p.Have,
		FromOrigin:  p.FromOrigin,
		FromPeers:   p.FromPeers,
		FromControl: p.FromHTTPS,
		Uploaded:    p.Uploaded,
	}
}
