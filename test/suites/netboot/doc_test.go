//go:build system

// Package netboot_test exchanges DHCP, TFTP and HTTP with clients that are not ours, over a real bridge: the server
// runs in one network namespace, each client in another. It needs root and the packages that its failures name.
package netboot_test

import (
	"fmt"
	"os"
	"testing"
)

// agentMode is set in the environment of a process that is to act as a node's agent. It has the kernel's command line.
const agentMode = "SAMARA_TEST_NETBOOT_AGENT"

// serverMode is set in the environment of a process that is to be a server: this test binary, started again inside the
// server's namespace. It says which controller of how many, as 1/3.
const serverMode = "SAMARA_TEST_NETBOOT_SERVER"

// attackMode is set in the environment of a process that is to attack the controllers. It names one of attacks.
const attackMode = "SAMARA_TEST_NETBOOT_ATTACK"

func TestMain(m *testing.M) {
	for mode, run := range map[string]func(string) error{
		serverMode: func(who string) error { return serve(who, os.Stdin, os.Stdout) },
		agentMode:  attend,
		attackMode: runAttack,
	} {
		if how := os.Getenv(mode); how != "" {
			if err := run(how); err != nil {
				fmt.Fprintln(os.Stderr, err)
				os.Exit(1)
			}
			return
		}
	}
	os.Exit(m.Run())
}
