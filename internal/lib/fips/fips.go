// Package fips keeps GODEBUG=fips140=only from crashing the programs.
//
// In that mode Go panics or fails on every algorithm that FIPS 140-3 does not approve. BitTorrent, IPMI, WebSocket and
// the TPM's protocol prescribe SHA-1 or CFB, and libraries use them on goroutines that fips140.WithoutEnforcement does
// not reach. The mode is fixed when a process starts, so a program must be started in another one.
package fips

import (
	"crypto/fips140"
	"os"
)

// Warning describes what Relax has done.
const Warning = "GODEBUG=fips140=only forbids SHA-1, which BitTorrent and IPMI need; " +
	"running with fips140=on instead. Set GODEBUG=fips140=on to avoid this warning"

// Relax reports whether this process runs with fips140=only. If so, it changes the environment, so that the programs
// which it executes run with fips140=on.
func Relax() (relaxed bool, err error) {
	if !fips140.Enforced() {
		return false, nil
	}
	return true, os.Setenv("GODEBUG", os.Getenv("GODEBUG")+",fips140=on") // the last value of a setting counts
}
