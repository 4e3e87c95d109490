package seeder

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/metainfo"
	"github.com/anacrolix/torrent/storage"
	"golang.org/x/time/rate"
)

// Limits of requests and peers.
const (
	// maxHashers is how many pieces a download or a server hashes at once. Sixteen cores hash more than 100 Gbit/s.
	maxHashers = 16
	// defaultMaxPeers is more than twice the peers that a controller names, since others connect as well.
	defaultMaxPeers = 24
)

// torrentConfig configures the library for a private swarm on a fast network, whose peers come from controllers.
// DESIGN.md explains the settings.
func (c *Client) torrentConfig() *torrent.ClientConfig {
	l := torrent.NewDefaultClientConfig()
	l.Slogger = slog.New(quietHandler{c.logger.Handler()})
	l.Seed = true
	l.AlwaysWantConns = true // or a node with enough peers would refuse requests for Files
	l.Bep20 = clientID
	l.DownloadRateLimiter = nil
	l.MaxUnverifiedBytes = 0
	l.PieceHashersPerTorrent = c.machine.hashers
	l.DefaultStorage = noStorage{}

	l.DisableTrackers = true
	l.NoDHT = true
	l.PeriodicallyAnnounceTorrentsToDht = false
	l.DisablePEX = true
	l.DisableUTP = true
	l.DisableWebtorrent = true
	l.DisableWebseeds = true
	l.NoDefaultPortForwarding = true
	l.LocalServiceDiscovery = nil
	l.DisableTCP = true // Client has its own listener and dialer

	l.EstablishedConnsPerTorrent = c.maxPeers
	l.HalfOpenConnsPerTorrent = 25
	l.TotalHalfOpenConns = 1000
	l.DialRateLimiter = rate.NewLimiter(200, 50)
	l.NominalDialTimeout = 3 * time.Second
	l.MinDialTimeout = time.Second
	l.HandshakesTimeout = 3 * time.Second
	l.KeepAliveTimeout = 2 * time.Second
	l.DropDuplicatePeerIds = true
	l.DropMutuallyCompletePeers = true
	l.HeaderObfuscationPolicy = torrent.HeaderObfuscationPolicy{Preferred: false, RequirePreferred: true}

	c.setCallbacks(l)
	return l
}

// noStorage replaces the library's default storage. Every torrent has its own.
type noStorage struct{}

// OpenTorrent always fails.
func (noStorage) OpenTorrent(context.Context, *metainfo.Info, metainfo.Hash) (storage.TorrentImpl, error) {
	return storage.TorrentImpl{}, errors.New("a torrent without storage was added")
}

// quietHandler lowers the level of the library's log lines, since it warns of normal events such as closed connections.
// Its errors become warnings.
type quietHandler struct{ slog.Handler }

func lowerLevel(l slog.Level) slog.Level {
	if l >= slog.LevelError {
		return slog.LevelWarn
	}
	return min(l, slog.LevelDebug)
}

func (q quietHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return q.Handler.Enabled(ctx, lowerLevel(l))
}

func (q quietHandler) Handle(ctx context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "writing received chunk") { // a block broke off, or Wait reports the error
		return nil
	}
	r.Level = lowerLevel(r.Level)
	return q.Handler.Handle(ctx, r)
}

func (q quietHandler) WithAttrs(as []slog.Attr) slog.Handler {
	return quietHandler{q.Handler.WithAttrs(as)}
}

func (q quietHandler) WithGroup(name string) slog.Handler {
	return quietHandler{q.Handler.WithGroup(name)}
}
