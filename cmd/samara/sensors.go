package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
)

func newNodeSensors(a *app) *cobra.Command {
	var events int
	var all bool
	cmd := &cobra.Command{
		Use:   "sensors NODES",
		Short: "Show temperatures, fans, power and the event log",
		Long: `Read the temperatures, fans and power of nodes from their BMCs, and the last
entries of their event logs. Of one node, every sensor is shown. Of several,
each has one line, followed by the sensors that are not ok.`,
		Example:           "  samara node sensors n1 --events 20\n  samara node sensors @rack3 --events 0",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.Flags().IntVar(&events, "events", 5, "show the last `N` entries of each event log")
	cmd.Flags().BoolVar(&all, "all", false, "show every sensor of several nodes")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if events < 0 || events > sensors.MaxEvents {
			return usagef("--events %d: want 0 to %d", events, sensors.MaxEvents)
		}
		read := func(ctx context.Context, c *api.Client, names []string, bar *progressBar) error {
			var found []sensors.Sensors
			for some := range slices.Chunk(names, api.MaxSensorNodes) {
				more, err := api.ReadSensors.Call(ctx, c, api.SensorsRequest{Nodes: some, Events: events}, bar.update)
				if err != nil {
					return err
				}
				found = append(found, more...)
			}
			bar.close()
			return a.printSensors(cmd, found, all || len(found) == 1)
		}
		return a.readNodes(cmd, args, []sensors.Sensors{}, read)
	}
	a.failEmptyFlag(cmd)
	return cmd
}

// printSensors prints all readings or a summary, and the events. The error has the number of nodes that were not read.
func (a *app) printSensors(cmd *cobra.Command, found []sensors.Sensors, all bool) error {
	head := []string{"NODE", "KIND", "SENSOR", "VALUE", "UNIT", "HEALTH"}
	readings, unwell := table{head: head}, table{head: head}
	summary := table{head: []string{"NODE", "POWER", "FANS", "HOTTEST"}}
	events := table{head: []string{"NODE", "TIME (UTC)", "SEVERITY", "EVENT"}}
	var problems, warnings textGroups
	failed := 0
	for _, s := range found {
		for _, r := range s.Readings {
			row := orDashes(s.Node, string(r.Kind), r.Name, readingText(r), r.Unit, string(r.Health))
			if readings.add(row...); r.Health == sensors.HealthWarning || r.Health == sensors.HealthCritical {
				unwell.add(row...)
			}
		}
		if len(s.Readings) > 0 {
			summary.add(summarizeSensors(s)...)
		}
		for _, e := range s.Events {
			at := ""
			if !e.Time.IsZero() {
				at = e.Time.UTC().Format(time.DateTime)
			}
			events.add(orDashes(s.Node, at, string(e.Severity), e.Message)...)
		}
		if warnings.addMessages(s.Node, s.Warnings...); s.Error != "" {
			problems.addFailure(s.Node, s.Error, s.Cause)
			failed++
		}
	}
	shown := []table{summary, unwell, events}
	if all {
		shown = []table{readings, events}
	}
	shown = slices.DeleteFunc(shown, func(t table) bool { return len(t.rows) == 0 })
	paragraphs := append(mapSlice(shown, table.String), warnings.lines("warning: ")+problems.lines("problem: "))
	err := a.print(cmd, result{data: found, text: joinParagraphs(paragraphs...)})
	if err == nil && failed > 0 {
		err = fmt.Errorf("%d of %s failed", failed, count(len(found), "machine"))
	}
	return err
}

// readingText returns a value with one decimal at most, or "" if there is none.
func readingText(r sensors.Reading) string {
	if r.Value == nil {
		return ""
	}
	return strconv.FormatFloat(math.Round(*r.Value*10)/10, 'f', -1, 64)
}

// marginName matches sensors that show how far a temperature is below its limit.
var marginName = regexp.MustCompile(`(?i)tlimit|margin|mrgn`)

// summarizeSensors returns a row with the highest power, which is that of the whole machine if its BMC measures that,
// the range of the fans, and the highest temperature.
func summarizeSensors(s sensors.Sensors) []string {
	inUnit := func(unit string) []sensors.Reading {
		of := slices.Clone(s.Readings)
		of = slices.DeleteFunc(of, func(r sensors.Reading) bool { return r.Unit != unit || r.Value == nil })
		slices.SortStableFunc(of, func(a, b sensors.Reading) int { return cmp.Compare(*b.Value, *a.Value) })
		return of
	}
	var watts, fans, hottest string
	if of := inUnit("W"); len(of) > 0 {
		watts = readingText(of[0]) + " W"
	}
	for _, unit := range []string{"%", "RPM"} {
		if of := inUnit(unit); len(of) > 0 {
			fans = fmt.Sprintf("%s-%s %s", readingText(of[len(of)-1]), readingText(of[0]), unit)
		}
	}
	isMargin := func(r sensors.Reading) bool { return marginName.MatchString(r.Name) }
	if of := slices.DeleteFunc(inUnit("C"), isMargin); len(of) > 0 {
		hottest = fmt.Sprintf("%s C, %s", readingText(of[0]), of[0].Name)
	}
	return orDashes(s.Node, watts, fans, hottest)
}
