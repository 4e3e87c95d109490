package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

const (
	erases   = fleet.HarmEraseData
	endsJobs = fleet.HarmEndJobs
	exposes  = fleet.HarmExposeSecrets
	restores = fleet.HarmRestoreAccess
	drops    = fleet.HarmDropChanges
)

type kinds = []fleet.HarmKind

// A changeRow is the commands and the routes that make one kind of change. Both are separated by commas.
type changeRow struct {
	commands, routes string
	harms            kinds          // A request must accept these, and each command has their flags.
	purpose          fleet.HarmKind // The command exists to cause this harm, so its confirmation accepts it.
}

// changes has a row for each command and each route that changes something, with the harms that it can cause. A route
// that several commands share can cause the harms of them all.
var changes = []changeRow{
	// The configuration.
	{commands: "node add, node copy, node set, node unset, profile add, profile copy, profile set, profile unset",
		routes: "PATCH /v1/config", harms: kinds{erases, endsJobs}},
	{commands: "node delete", routes: "PATCH /v1/config", purpose: drops},
	{commands: "node rename, profile rename, profile delete, network add, network set, network delete, cluster set, " +
		"power trust", routes: "PATCH /v1/config"},
	{commands: "node edit, profile edit", routes: "POST /v1/config", harms: kinds{erases, endsJobs, drops}},
	{commands: "apply", routes: "POST /v1/config, POST /v1/overlays", harms: harm.Kinds()},
	{commands: "revert, rollback", routes: "POST /v1/config/revert, POST /v1/config/rollback", harms: harm.Kinds()},
	{commands: "import csv, import hosts", routes: "POST /v1/config", harms: kinds{erases, endsJobs}},
	{commands: "import warewulf, import xcat", routes: "POST /v1/config, POST /v1/overlays",
		harms: kinds{erases, endsJobs, exposes, restores}},
	{commands: "node hardware", routes: "POST /v1/config/baseline, POST /v1/config/hardware, POST /v1/hardware/refresh"},
	{commands: "node hold", routes: "POST /v1/nodes/hold"},
	{commands: "node unhold", routes: "POST /v1/nodes/hold", harms: kinds{endsJobs}},
	{commands: "overlay create, overlay set, overlay import, overlay edit, overlay chmod, overlay chown, overlay delete",
		routes: "POST /v1/overlays/{overlay}"},
	{commands: "overlay upgrade", routes: "POST /v1/cluster/overlay-version"},
	{commands: "secret set, secret restore", routes: "POST /v1/secrets, POST /v1/secrets/nodes, POST /v1/secrets/restore"},
	{commands: "secret delete, secret forget", harms: kinds{erases},
		routes: "DELETE /v1/secrets, DELETE /v1/secrets/previous, POST /v1/secrets/nodes/change"},

	// Machines and their disks. The agent of a new machine erases nothing that nobody has released.
	{commands: "node discover", routes: "POST /v1/nodes/discover"},
	{commands: "replacement request, replacement confirm, replacement cancel",
		routes: "POST /v1/nodes/{node}/replacement, POST /v1/nodes/{node}/replacement/confirm, " +
			"DELETE /v1/nodes/{node}/replacement"},
	{commands: "disks enable", routes: "POST /v1/cluster/disks", harms: kinds{erases}},
	{commands: "disks disable", routes: "POST /v1/cluster/disks"},
	{commands: "disks release", routes: "POST /v1/disks/release", purpose: erases},
	{commands: "node wipe", routes: "POST /v1/wipes, POST /v1/wipes/cancel", purpose: erases},
	{commands: "node attest, cluster tpm-cas", routes: "POST /v1/attestations/accept, POST /v1/cluster/tpm-cas"},
	{commands: "node faults, node refresh, node identify", routes: "POST /v1/faults/clear, POST /v1/refresh"},

	// Images.
	{commands: "image import", routes: "POST /v1/images/{image}/import", harms: kinds{erases, exposes}},
	{commands: "image exec, image shell", routes: "POST /v1/images/{image}/import", harms: kinds{erases, exposes, drops}},
	{commands: "image copy", routes: "POST /v1/images/{image}/copy", harms: kinds{erases, exposes}},
	{commands: "image promote", routes: "POST /v1/images/{image}/promote", harms: kinds{erases, drops}},
	{commands: "rollout promote", routes: "POST /v1/rollouts/{rollout}/promote", harms: kinds{erases}},
	{commands: "image delete, image prune", routes: "DELETE /v1/images/{image}, POST /v1/images/prune", purpose: erases},
	{commands: "image prefetch", routes: "POST /v1/nodes/prefetch"},

	// Power and operations. With --drain, the commands of the first row start an operation, which needs --end-jobs.
	{commands: "reboot, power soft, power off, power cycle, power reset", routes: "POST /v1/operations",
		harms: kinds{endsJobs}, purpose: endsJobs},
	{routes: "POST /v1/power", purpose: endsJobs},
	{commands: "power on, cluster start", routes: "POST /v1/power, POST /v1/operations"},
	{commands: "maintenance start, maintenance end, burn-in start, cluster stop", routes: "POST /v1/operations",
		harms: kinds{endsJobs}},
	{commands: "rollout start", routes: "POST /v1/rollouts", harms: kinds{erases, endsJobs}},
	{commands: "rollout resume, operation resume", routes: "POST /v1/rollouts/{rollout}", harms: kinds{endsJobs}},
	{commands: "rollout pause, rollout abort, operation pause, operation abort, operation skip",
		routes: "POST /v1/rollouts/{rollout}, POST /v1/operations/skip"},
	{commands: "ssh, console", routes: "POST /v1/ssh, POST /v1/nodes/{node}/console"}, // the user types what they do

	// The cluster and its users.
	{commands: "init, restore, serve, controller recover, backup"},
	{commands: "controller token, controller join, controller transfer, controller remove",
		routes: "POST /v1/controllers/tokens, POST /v1/controllers/transfer, DELETE /v1/controllers/{controller}"},
	{commands: "cluster rotate-keys, cluster rotate-host-keys",
		routes: "POST /v1/cluster/keys, POST /v1/cluster/host-keys"},
	{commands: "user add, user set, user delete",
		routes: "POST /v1/users, POST /v1/users/{user}/nodes, DELETE /v1/users/{user}"},
	{commands: "sso set, sso delete, sso map, sso unmap, sso revoke", routes: "POST /v1/sso, DELETE /v1/sso, " +
		"POST /v1/sso/groups, DELETE /v1/sso/groups/{group}, POST /v1/sso/revoke, POST /v1/sso/logins/revoke"},
	{commands: "login, logout, dashboard", routes: "POST /v1/session/links, DELETE /v1/session"},
	{commands: "context set, context use, context delete"},
	{commands: "kubernetes set, kubernetes delete", routes: "POST /v1/kubernetes, DELETE /v1/kubernetes"},
	{commands: "problem silence, problem unsilence", routes: "POST /v1/silences, DELETE /v1/silences/{code}"},
	{commands: "webhook add, webhook delete, webhook test",
		routes: "POST /v1/webhooks, DELETE /v1/webhooks/{webhook}, POST /v1/webhooks/{webhook}/test"},
}

// readers are the commands that change nothing. One word stands for each command of that name.
var readers = []string{
	"list", "show", "status", "diff", "check", "watch", "report", "render", "explain", "history", "events", "plan",
	"timeline", "unknown", "sensors", "swarm", "exclusions", "export", "version", "completion", "man", "top", "help",
	"hosts", "inventory", "doctor", "support-bundle", "context current", "problem silences", "node disks",
	"controller chrony", "cluster switches", "node logs", "node offenders", "node packages", "kubernetes manifest",
	"sso logins",
}

// readingRoutes are the users' routes that change nothing, although their method is not GET.
var readingRoutes = []string{
	"POST /v1/config/plan", "POST /v1/config/revert/plan", "POST /v1/config/rollback/plan", "POST /v1/controllers/pprof",
	"POST /v1/drift", "POST /v1/overlays/check", "POST /v1/power/check", "POST /v1/power/plan", "POST /v1/power/record",
	"POST /v1/power/sensors", "POST /v1/redact",
}

func itemsOf(list string) []string {
	return slices.DeleteFunc(strings.Split(list, ", "), func(item string) bool { return item == "" })
}

func TestEachCommandThatChangesSomethingHasTheFlagsOfItsHarms(t *testing.T) {
	rows := map[string]changeRow{}
	for _, row := range changes {
		for _, command := range itemsOf(row.commands) {
			rows[command] = row
		}
	}
	seen := map[string]bool{}
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			visit(sub)
		}
		path := strings.TrimPrefix(documentedAs(c), "samara ")
		row, listed := rows[path]
		seen[path] = true
		if !listed && !c.HasSubCommands() && !slices.Contains(readers, path) && !slices.Contains(readers, c.Name()) {
			t.Errorf("samara %s has no row; add it to changes with its harms, or to readers", path)
		}
		flags := slices.DeleteFunc(harm.Kinds(), func(k fleet.HarmKind) bool { return c.Flags().Lookup(string(k)) == nil })
		if !slices.Equal(flags, row.harms) {
			t.Errorf("%s has the flags of the harms %v, and its row has %v", c.CommandPath(), flags, row.harms)
		}
		if row.purpose != "" && c.Flags().Lookup("yes") == nil {
			t.Errorf("%s exists to %s, and has no --yes", c.CommandPath(), row.purpose)
		}
	}
	visit(newRoot(hostEnvironment()))
	for command := range rows {
		if !seen[command] {
			t.Errorf("the table has samara %s, which is no command", command)
		}
	}
}

func TestEachRouteThatChangesSomethingTakesTheAcceptanceOfItsHarms(t *testing.T) {
	record, err := os.ReadFile("../../test/suites/released/routes.txt") // A test of package api keeps it complete.
	if err != nil {
		t.Fatal(err)
	}
	userRoute := regexp.MustCompile(`(?m)^((?:POST|PUT|PATCH|DELETE) \S+): (?:planner|viewer|technician|operator|admin)$`)
	routes := mapSlice(userRoute.FindAllStringSubmatch(string(record), -1), func(m []string) string { return m[1] })
	listed := slices.Clone(readingRoutes)
	for _, row := range changes {
		for _, route := range itemsOf(row.routes) {
			listed = append(listed, route)
			if len(row.harms) > 0 && !strings.Contains(string(record), route+" query accept: ") {
				t.Errorf("%s can cause %v, and has no parameter accept", route, row.harms)
			}
		}
	}
	for _, route := range routes {
		if !slices.Contains(listed, route) {
			t.Errorf("%s has no row; add it to changes with its harms, or to readingRoutes", route)
		}
	}
	for _, route := range listed {
		if !slices.Contains(routes, route) {
			t.Errorf("the table has %s, which is no route of users", route)
		}
	}
}
