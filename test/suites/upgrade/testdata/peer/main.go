// Command peer runs the agent of the sources that it is built in, on a made-up machine: peer COMMAND-LINE PORT DIR.
package main

import (
	"context"
	"log"
	"log/slog"
	"os"

	"github.com/samara-hpc/samara/bootagent"
)

func main() {
	c := bootagent.PeerConfig{CommandLine: os.Args[1], Interface: os.Args[2], Dir: os.Args[3], Machine: os.Args[3]}
	log.Fatal(bootagent.RunPeer(context.Background(), slog.Default(), c))
}
