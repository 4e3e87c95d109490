//go:build system

package releases

import (
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// TestControllerServesTheDirectoryOfARelease renders files with a whole controller, which unseals the secrets and reads
// the images by itself.
func TestControllerServesTheDirectoryOfARelease(t *testing.T) {
	t.Parallel()
	must(t, lab.Need())
	eachFormat(t, func(t *testing.T, f fixture) {
		const prefix = "samara-releases"
		must(t, lab.Sweep(prefix))
		network, err := lab.NewNetwork(lab.TestNetworkName(prefix), false)
		must(t, err)
		c := lab.Controller{Binary: lab.Binary(t), Dir: f.copy(t, "data"), Socket: socketPath(t)}
		c.Log = c.Dir + ".log"
		t.Cleanup(func() { must(t, network.Close()) })
		c.Host, err = network.AddHost(1)
		must(t, err)
		_, err = c.Host.Output(t.Context(), "ip", "address", "add", "10.1.0.1/24", "dev", lab.Port)
		must(t, err)
		must(t, c.Serve(t.Context()))

		client := c.Client()
		defer client.Close()
		want := f.list(t, "files.json")
		var got []any
		for _, record := range want {
			node := record.(map[string]any)["node"].(string)
			files, err := api.GetNodeFiles.Get(t.Context(), client, node)
			must(t, err)
			got = append(got, filesRecord(t, node, files))
		}
		wantSameFiles(t, want, got)
	})
}
