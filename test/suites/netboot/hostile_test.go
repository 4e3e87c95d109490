//go:build system && long

package netboot_test

import "testing"

// TestHostileNetwork has nodes boot from controllers that others attack.
func TestHostileNetwork(t *testing.T) {
	c := newCluster(t)
	memory := c.measureMemory()
	c.attacker = c.addHost(attackerHost)
	c.run("users do no harm", c.usersDoNoHarm)
	c.run("made-up addresses do not use up TFTP", c.spoofs)
	c.run("floods do not slow boots down", c.floods)
	memory()
	c.run("nodes enroll", c.enrolls)
}
