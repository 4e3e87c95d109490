package difference

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

func TestPasswordsAreComparedAndNotShown(t *testing.T) {
	const canary = "hunter2"
	with := func(password string) fleet.Object {
		return fleet.Object{Node: &fleet.Node{Settings: fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret(password)}}}}
	}
	for what, x := range map[string]struct {
		was, is fleet.Object
		want    []Field
	}{
		"given":     {with(""), with(canary), []Field{{Name: "bmc.password", Is: "(secret)"}}},
		"taken":     {with(canary), with(""), []Field{{Name: "bmc.password", Was: "(secret)"}}},
		"another":   {with(canary), with(canary + "2"), []Field{{Name: "bmc.password", Was: "(secret)", Is: "(another secret)"}}},
		"the same":  {with(canary), with(canary), nil},
		"of a node": {fleet.Object{}, with(canary), []Field{{Name: "bmc.password", Is: "(secret)"}}},
	} {
		if diff := cmp.Diff(x.want, new(Comparer).fields(x.was, x.is, true)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
	var secret []string
	for _, f := range fleet.Fields() {
		if f.Secret {
			secret = append(secret, f.Path)
		}
	}
	if !slices.Equal(secret, []string{nodestate.PasswordPath}) {
		t.Errorf("the secret fields are %v; secretsOf and the comparer know of %s alone", secret, nodestate.PasswordPath)
	}
}
