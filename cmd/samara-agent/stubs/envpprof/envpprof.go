// Package envpprof replaces anacrolix/envpprof in the agent's binary. anacrolix/torrent imports it only for its side
// effects: it links net/http/pprof, and serves that without authentication if the environment has GOPPROF.
package envpprof
