//go:build system

package main

import "testing"

// TestScriptsThatNeedPrograms runs the scripts that call a shell, skopeo, unshare, Ansible or nodeset.
func TestScriptsThatNeedPrograms(t *testing.T) { runScripts(t, "testdata/system") }
