// Command rootfs builds the root filesystems that tests boot and the one with the browser, unless they are in the
// cache. A test would build them on first use; test/run calls this early, so that the downloads overlap with other
// work. It needs root.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/browser"
)

func main() {
	if err := build(); err != nil {
		log.Fatal(err)
	}
}

func build() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	tar, err := lab.Rootfs(ctx, lab.CacheDir(), log.Printf)
	if err != nil {
		return err
	}
	if _, err := lab.SmallRootfs(ctx, tar); err != nil {
		return err
	}
	_, err = browser.Open(ctx, log.Printf)
	return err
}
