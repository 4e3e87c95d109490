package problem

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const (
	expiryNotice = 14 * 24 * time.Hour // how long before its end a credential is a problem

	// A user's certificate with a shorter life is meant to expire. So is one that nobody has renewed for expiryNotice.
	minRenewedLife = 28 * 24 * time.Hour
)

// credentialExpiring finds the tokens of schedulers and the certificates of users that end soon, or have ended.
func credentialExpiring(f Facts) (all []finding) {
	add := func(subject, credential string, end time.Time, fix string) {
		if end.IsZero() || end.Sub(f.Now) > expiryNotice {
			return
		}
		verb := " expires at "
		if f.Now.After(end) {
			verb = " expired at "
		}
		all = append(all, report(subject, credential+verb+end.UTC().Format(time.RFC3339), fix))
	}
	for _, c := range f.Controllers {
		if c.Alive {
			add(c.ID, "the SLURM_JWT of controller "+c.ID, c.SlurmTokenEnd, "on "+c.ID+", as root: "+
				"scontrol token username=slurm lifespan=31536000 >>/etc/samara/serve.env, and then: systemctl restart samara")
		}
	}
	add("kubernetes", "the token for Kubernetes", f.Self.Kubernetes.TokenEnd,
		"take the token in the Secret of samara kubernetes manifest, which does not expire, and run samara kubernetes set")
	for u := range f.State.Users() {
		if end := lastEnd(u); f.Now.Sub(end) < expiryNotice {
			add("user/"+u.Name, "the certificate of user "+u.Name, end, fmt.Sprintf("to renew it: "+
				"samara user add %s --role %s --dir DIRECTORY; if it is not needed: samara user delete %s", u.Name, u.Role, u.Name))
		}
	}
	return all
}

// lastEnd returns when the last of a user's certificates expires, apart from those that are meant to.
func lastEnd(u fleet.User) (end time.Time) {
	for _, c := range u.Certificates {
		if c.Expires.Sub(c.Issued) >= minRenewedLife && c.Expires.After(end) {
			end = c.Expires
		}
	}
	return end
}
