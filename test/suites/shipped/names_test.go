//go:build system

package shipped

import "testing"

func TestResolverFindsNodesAndControllers(t *testing.T) {
	t.Parallel()
	m := machineOf(t, node())
	m.prints(`getent -s files hosts n1 10.1.0.11 head | tr -s ' '`,
		"10.1.0.11 n1.cluster.example n1\n10.1.0.11 n1.cluster.example n1\n10.1.0.1 head")
	m.broken("/etc/hosts", "10.1.0.11", "10.1.0.311").
		rejects(`getent -s files hosts n1 || { echo unknown; false; }`, "unknown")
}

func TestHostnameReadsTheName(t *testing.T) {
	t.Parallel()
	const script = `hostname -F /etc/hostname; hostname`
	m := machineOf(t, node())
	m.prints(script, "n1")
	m.broken("/etc/hostname", "n1", "n 1").rejects(script, "invalid")
}
