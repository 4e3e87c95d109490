// Command samara-agent is the second stage of a node's boot. It downloads the node's image, and stays to seed it.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/samara-hpc/samara/bootagent"
	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/bootagent/stage1"
)

func main() {
	if os.Getpid() == 1 && os.Args[0] == bootagent.ShutdownName {
		log := kmsg.NewLog()
		log.Error("cannot finish the shutdown", "err", bootagent.FinishShutdown(log, os.Args[1:]))
		os.Exit(1)
	}
	handoff, err := stage1.ReadHandoff()
	if err != nil {
		fmt.Fprintln(os.Stderr, "samara-agent:", err)
		os.Exit(2)
	}
	signal.Ignore(syscall.SIGHUP)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	log := kmsg.NewLog()
	if err := bootagent.Run(ctx, log, handoff); err != nil {
		log.Error("agent exits", "err", err)
		os.Exit(1)
	}
}
