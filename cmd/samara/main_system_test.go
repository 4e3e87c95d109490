//go:build system

package main

import "testing"

// TestScriptsThatNeedPrograms runs the scripts that call a shell, skopeo or unshare.
func TestScriptsThatNeedPrograms(t *testing.T) { runScripts(t, "testdata/system") }
