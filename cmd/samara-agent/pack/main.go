// Pack compresses the first stage and the agent into the file that samara embeds. The Makefile runs it.
//
//	pack INIT AGENT > ARCH.packed
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/samara-hpc/samara/initramfs"
)

func main() {
	if err := pack(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "pack:", err)
		os.Exit(1)
	}
}

func pack(files []string) error {
	if len(files) != 2 {
		return errors.New("want two arguments: the first stage and the agent")
	}
	init, errInit := os.ReadFile(files[0])
	agent, errAgent := os.ReadFile(files[1])
	if err := errors.Join(errInit, errAgent); err != nil {
		return err
	}
	return initramfs.Programs{Init: init, Agent: agent}.Pack(os.Stdout)
}
