package overlay

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/samara-hpc/samara/internal/config/kubetags"
)

// A kubernetesWorker is what the templates of samara.kubernetes read.
type kubernetesWorker struct {
	Distribution, Server string
	Address              string   // the node's own, or two with a comma between them; "" if it has none yet
	Labels, Taints       []string // as a kubelet takes them
}

// Kubernetes returns what the node's tags say about its Node.
func (d *root) Kubernetes() (kubernetesWorker, error) {
	d.reads(inTags)
	d.reads(inCluster)
	w, faults := kubetags.Parse(d.reads(inSettings).resolved.Settings)
	primary, _ := d.site.State.Primary(d.reads(inNetDevs).interfaces)
	k := kubernetesWorker{Distribution: w.Distribution, Server: w.Server, Labels: w.KubeletLabels()}
	addresses, _ := w.Addresses(d.site.State, primary) // the rules report a missing one, and the node still boots
	k.Address = strings.Join(addresses, ",")
	for _, t := range w.Taints {
		k.Taints = append(k.Taints, t.String())
	}
	return k, faults.Err()
}

// KubernetesPassword returns the password by which the server of k3s or RKE2 recognizes the node. Like the SSH host
// keys, it is derived from the node's name, and so is the same at every boot. It stays when they are replaced.
func (d *root) KubernetesPassword() (string, error) {
	d.reads(inSecrets)
	seed := d.site.KubernetesSeed
	if len(seed) == 0 {
		seed = d.site.HostKeySeed
	}
	if len(seed) == 0 {
		return "", errors.New("this cluster has no secret for host keys")
	}
	password, err := hkdf.Key(sha256.New, seed, nil, "kubernetes password "+d.reads(inName).id, 16)
	return hex.EncodeToString(password), err
}
