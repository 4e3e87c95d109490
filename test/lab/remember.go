package lab

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// Remember gives a stopped controller the boots in a journal, in place of those that it has observed. They are about
// the nodes of revision rev.
func (c *Controller) Remember(journal *observe.Journal, rev fleet.Revision) error {
	var self struct {
		Cluster string `json:"cluster_id"`
	}
	text, err := os.ReadFile(filepath.Join(c.Dir, "controller.json"))
	if err == nil {
		err = json.Unmarshal(text, &self)
	}
	if err != nil {
		return fmt.Errorf("controller.json: %w", err)
	}
	var file bytes.Buffer
	if err := journal.SaveAll(&file, observe.Source{Cluster: self.Cluster, Revision: rev}); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.Dir, "observations"), file.Bytes(), 0o600)
}
