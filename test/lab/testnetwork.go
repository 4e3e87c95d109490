package lab

import (
	"os"
	"testing"
)

// NetworkFor returns a network and a directory that last as long as a test. The directory stays if the test fails. It
// first removes what earlier runs with that prefix have left.
func NetworkFor(t testing.TB, prefix string) (network *Network, dir string) {
	t.Helper()
	return IPv4.NetworkFor(t, prefix)
}

// NetworkFor is the function NetworkFor for a family.
func (f Family) NetworkFor(t testing.TB, prefix string) (network *Network, dir string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(Sweep(prefix))
	dir, err := os.MkdirTemp("", prefix) // short enough for sockets
	check(err)
	network, err = f.NewNetwork(TestNetworkName(prefix), false)
	check(err)
	t.Cleanup(func() {
		check(network.Close())
		if t.Failed() {
			t.Logf("the logs are in %s", dir)
			return
		}
		check(os.RemoveAll(dir))
	})
	return network, dir
}
