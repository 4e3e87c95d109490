package problem

import (
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// imageSecrets finds the images with a version that has a recognised secret.
func imageSecrets(f Facts) (all []finding) {
	for img := range f.State.Images() {
		var refs []string
		var secrets []secretscan.Secret
		var fix string
		for _, v := range img.Versions {
			ref := fleet.ImageRef{Name: img.Name, Version: v.Number}
			if len(f.ImageSecrets[ref]) == 0 {
				continue
			}
			refs, secrets = append(refs, ref.String()), append(secrets, f.ImageSecrets[ref]...)
			if img.IsCurrent(v.Number) {
				fix += fmt.Sprintf("samara image exec %s --remove-secrets -- true; then ", ref)
			}
		}
		if refs != nil {
			what := fmt.Sprintf("every machine on the boot network can read the secrets in %s of image %s",
				phrase.List(secretscan.Paths(secrets), 5), phrase.List(refs, 5))
			fix += "replace the secrets, and delete each such version once no node runs it: samara image delete "
			all = append(all, report(img.Name, what, fix+refs[0]))
		}
	}
	return all
}
