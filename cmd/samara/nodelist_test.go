package main

import (
	"regexp"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestHelpOfNodeListExplainsEachWordOfItsTable(t *testing.T) {
	help := newNodeList(new(app)).Long
	for _, word := range append(nodestate.Words(), "degraded", "drifted", "held at") {
		pattern := `(?m)^  ` + word + `  `
		if fleet.Phase(word).Order() >= 0 && word != nodestate.StateReady {
			pattern = `last phase[^.]*\s` + word + `[,. ]`
		}
		if !regexp.MustCompile(pattern).MatchString(help) {
			t.Errorf("the help does not explain %q", word)
		}
	}
}

func TestTablesTellADrainingNodeFromOneThatIsOff(t *testing.T) {
	busy := api.NodeView{State: "ready", Liveness: nodestate.Liveness{InMaintenance: true, Service: "draining"}}
	busy.JobList = scheduler.JobList{Jobs: []scheduler.Job{{ID: "7", Owner: "mia"}}, JobCount: 1}
	off := api.NodeView{State: "silent", Liveness: nodestate.Liveness{InMaintenance: true, Service: "off", Down: "off"}}
	status := api.Status{
		Labels:   map[string]int{"maintenance": 24},
		Services: map[string]map[string]int{"maintenance": {"off": 23, "draining": 1}},
	}
	for _, c := range [][2]string{
		{nodeStateAndReason(busy, testNow, false), `^maintenance, draining: job 7 of mia$`},
		{nodeStateAndReason(off, testNow, false), `^maintenance, off$`},
		{nodeStateAndReason(busy, testNow, true), `^ready$`},
		{nodeStateAndReason(off, testNow, true), `^silent$`},
		{maintenanceState(fleet.StageDrain, &busy), `^draining: job 7 of mia$`},
		{maintenanceState("", &api.NodeView{Liveness: nodestate.Liveness{Down: "off"}}), `^off$`},
		{stateTable(status).String(), `^maintenance  24  #+  1 draining  23 off\n$`},
	} {
		if !regexp.MustCompile(c[1]).MatchString(c[0]) {
			t.Errorf("got %q, want %s", c[0], c[1])
		}
	}
}
