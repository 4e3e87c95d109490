package problem

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const oneDay = 24 * time.Hour

func TestCertificatesOfUsersAreAProblemAroundTheirEnd(t *testing.T) {
	type certificate struct{ life, left time.Duration } // in days
	for name, c := range map[string]struct {
		certificates []certificate
		want         string
	}{
		"far from its end":          {[]certificate{{90, 15}}, ""},
		"near its end":              {[]certificate{{90, 13}}, "expires at"},
		"renewed":                   {[]certificate{{90, 2}, {90, 89}}, ""},
		"an older one lasts longer": {[]certificate{{365, 200}, {30, 2}}, ""},
		"meant to expire":           {[]certificate{{7, 1}}, ""},
		"beside a short one":        {[]certificate{{90, 2}, {7, 6}}, "expires at"},
		"expired":                   {[]certificate{{90, -1}}, "expired at"},
		"expired long ago":          {[]certificate{{90, -15}}, ""},
	} {
		f := healthy(t, 0)
		for i, one := range c.certificates {
			end := f.Now.Add(one.left * oneDay)
			add := fleet.AddCertificate{Name: "mia", Role: fleet.UserViewer, Serial: fmt.Sprint(i + 1), Expires: end}
			next, err := f.State.Apply(fleet.Entry{Command: add, At: end.Add(-one.life * oneDay)}, f.State.Revision()+1)
			if err != nil {
				t.Fatal(err)
			}
			f.State = next
		}
		expectCredential(t, name, f, c.want)
	}
}

func TestTokensAreAProblemFromTwoWeeksBeforeTheirEnd(t *testing.T) {
	for left, want := range map[time.Duration]string{15: "", 13: "expires at", -100: "expired at"} {
		f := healthy(t, 0)
		f.Self.Kubernetes.TokenEnd = f.Now.Add(left * oneDay)
		expectCredential(t, "Kubernetes", f, want)
		f = healthy(t, 0)
		f.Controllers = []Controller{{ID: "head2", Alive: true, SlurmTokenEnd: f.Now.Add(left * oneDay)}}
		expectCredential(t, "Slurm", f, want)
	}
}

// expectCredential fails unless there is one problem with a text, or none for "".
func expectCredential(t *testing.T, name string, f Facts, want string) {
	t.Helper()
	got := describe(credentialExpiring(f))
	if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || !strings.Contains(got[0].What, want)) {
		t.Errorf("%s: got %+v, want %q", name, got, want)
	}
}
