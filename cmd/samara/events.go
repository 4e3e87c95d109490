package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// eventOptions are the flags of samara events.
type eventOptions struct {
	nodes, users, kinds []string
	since, until        string
	limit               int
	follow              bool
}

func newEvents(a *app) *cobra.Command {
	var o eventOptions
	cmd := &cobra.Command{
		Use:   "events [NODES]",
		Short: "List past events: boots, power actions, problems, and who did what",
		Long: `List events, the latest last: who switched or rebooted nodes, attached to a
console, took a backup or changed the configuration, and when nodes and problems
came and went. NODES may also name nodes that were deleted.

An action is listed when it is requested, and again with its outcome. Every
controller keeps the events of all controllers, also without a quorum.

--since and --until take how long ago, such as 90m or 7d, or a local time, such
as 14:30, yesterday, 2026-01-31 or '2026-01-31 14:30', or one in RFC 3339.

With --follow, new events are printed as they come. If a controller fails, it
goes on and misses nothing. With -o json, each line is then a JSON object.`,
		Example: `  samara events @rack3 --kind power --since 2d
  samara events --user mia -o json
  samara events n7 --follow`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.since != "" && !cmd.Flags().Changed("limit") {
				o.limit = 0
			}
			q, err := o.query(args, time.Now())
			if err != nil {
				return err
			}
			if err := a.checkStreamFormat("--follow"); o.follow && err != nil {
				return err
			}
			return a.events(cmd, q, o)
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&o.nodes, "node", nil, "only events of these `nodes`, the same as NODES")
	f.StringSliceVar(&o.users, "user", nil, "only events of these `users`, such as mia or root")
	kinds := mapSlice(events.Kinds(), func(k events.Kind) string { return string(k) })
	f.StringSliceVar(&o.kinds, "kind", nil, "only events of these `kinds`: "+strings.Join(kinds, ", "))
	f.StringVar(&o.since, "since", "", "only events since this `time`; all of them, unless --limit is given")
	f.StringVar(&o.until, "until", "", "only events until this `time`")
	f.IntVarP(&o.limit, "limit", "n", 50, "maximum `number` of events, the latest ones; 0 for all")
	f.BoolVarP(&o.follow, "follow", "f", false, "go on with new events")
	refuseEmpty(cmd, "node", "user", "kind", "since", "until")
	completeFlag(cmd, "node", a.completeNodes)
	a.completeFlagNames(cmd, "user", userNames)
	completeFlag(cmd, "kind", fixedWords(kinds...))
	return cmd
}

func (o eventOptions) query(args []string, now time.Time) (q api.EventQuery, err error) {
	nodes := slices.Concat(args, o.nodes)
	q = api.EventQuery{Nodes: strings.Join(nodes, ","), Users: o.users, Kinds: o.kinds}
	if q.Since, err = parseMoment("--since", o.since, now); err != nil {
		return q, err
	}
	if q.Until, err = parseMoment("--until", o.until, now); err != nil {
		return q, err
	}
	if !q.Until.IsZero() && q.Until.Nanosecond() == 0 { // a time from the table stands for its whole second
		q.Until = q.Until.Add(time.Second - 1)
	}
	switch {
	case o.limit < 0:
		return q, usagef("--limit %d: want a number of events, or 0 for all", o.limit)
	case o.follow && o.until != "":
		return q, usagef("--follow cannot be combined with --until")
	case o.until != "" && q.Until.Before(q.Since):
		return q, usagef("--until %s is before --since %s; swap them", o.until, o.since)
	}
	return q, nil
}

// parseSpan reads a duration, which may begin with days: 3d12h.
func parseSpan(text string) (time.Duration, error) {
	days := uint64(0)
	if number, rest, found := strings.Cut(text, "d"); found {
		if n, err := strconv.ParseUint(number, 10, 16); err == nil {
			text, days = cmp.Or(rest, "0"), n
		}
	}
	d, err := time.ParseDuration(text)
	return time.Duration(days)*24*time.Hour + d, err
}

// parseMoment reads the value of a flag: how long before now, or a time in the zone of now. "" is the zero time.
func parseMoment(flag, text string, now time.Time) (time.Time, error) {
	midnight := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	named := map[string]time.Time{"": {}, "now": now, "today": midnight, "yesterday": midnight.AddDate(0, 0, -1)}
	if t, ok := named[text]; ok {
		return t, nil
	}
	if d, err := parseSpan(strings.TrimPrefix(text, "-")); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		for _, whole := range []string{strings.Replace(text, " ", "T", 1), now.Format("2006-01-02T") + text} {
			if t, err := time.ParseInLocation(layout, whole, now.Location()); err == nil {
				return t, nil
			}
		}
	}
	return time.Time{}, usagef("%s %q: want how long ago, such as 90m or 7d, or a time such as '2026-01-31 14:30'",
		flag, text)
}

// events prints the events of a query.
func (a *app) events(cmd *cobra.Command, q api.EventQuery, o eventOptions) error {
	latest, err := fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) (api.EventPage, error) {
		return latestEvents(ctx, c, q, o.limit)
	})
	if errors.Is(err, fleet.ErrNoRoute) {
		return fmt.Errorf("%w: that controller's release records no events; upgrade it, or ask another", err)
	}
	if err != nil {
		return err
	}
	p := &eventPrinter{out: cmd.OutOrStdout(), json: a.output == "json"}
	if o.follow {
		if err := p.print(latest.Events); err != nil {
			return err
		}
		return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			return followEvents(ctx, c, q, latest.Cursor, p, cmd.ErrOrStderr())
		})
	}
	if latest.NextPage != "" && !cmd.Flags().Changed("limit") {
		_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "samara: these are the latest %d events; --limit 0 lists all\n", o.limit)
	}
	if len(latest.Events) == 0 && a.output == "table" {
		_, _ = fmt.Fprintln(cmd.ErrOrStderr(), "samara: no event matches; names of nodes and users are not checked, "+
			"since they may be deleted, and a time of day is one of today")
	}
	r := result{data: latest.Events, table: p.table(latest.Events)}
	r.names = mapSlice(latest.Events, func(e events.Event) string { return e.ID.String() })
	if a.output == "csv" {
		r.table = eventColumns(latest.Events)
	}
	return a.print(cmd, r)
}

// latestEvents returns the latest events of a query as one page, the earliest first. A limit of 0 is none.
func latestEvents(ctx context.Context, c *api.Client, q api.EventQuery, limit int) (api.EventPage, error) {
	all := api.EventPage{Events: []events.Event{}}
	for {
		q.Limit = events.MaxPage
		if limit > 0 {
			q.Limit = min(q.Limit, limit-len(all.Events))
		}
		page, err := c.Events(ctx, q)
		if err != nil {
			return all, err
		}
		if q.Page == "" {
			all.Cursor = page.Cursor
		}
		all.Events, all.NextPage, q.Page = append(all.Events, page.Events...), page.NextPage, page.NextPage
		if q.Page == "" || len(all.Events) == limit {
			slices.Reverse(all.Events)
			return all, nil
		}
	}
}

// followEvents prints the events after a cursor until ctx ends. It waits for controllers that are away.
func followEvents(
	ctx context.Context, c *api.Client, q api.EventQuery, cursor string, p *eventPrinter, stderr io.Writer,
) error {
	for failing := false; ; {
		page, err := c.EventsAfter(ctx, q, cursor)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			failing, cursor = false, page.Cursor
			if err := p.print(page.Events); err != nil {
				return err
			}
			continue
		case !client.Temporary(err) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, fleet.ErrNoRoute):
			return err
		case !failing:
			failing = true
			_, _ = fmt.Fprintf(stderr, "samara: events interrupted: %s; reconnecting\n", printable(err.Error()))
		}
		if err := retry.Sleep(ctx, reconnectDelay); err != nil {
			return err
		}
	}
}

// An eventPrinter prints events in several parts, whose columns stay aligned as far as they can.
type eventPrinter struct {
	out    io.Writer
	json   bool
	widths []int // of the columns before the last, so far; nil before the heading
}

func (p *eventPrinter) print(list []events.Event) error {
	if !p.json {
		_, err := io.WriteString(p.out, p.table(list).String())
		return err
	}
	for _, e := range list {
		if err := writeJSONLine(p.out, e); err != nil {
			return err
		}
	}
	return nil
}

// table returns the next part of the table. The first one has the heading.
func (p *eventPrinter) table(list []events.Event) table {
	var t table
	if p.widths == nil {
		p.widths = []int{len(time.DateTime), len(events.KindConsole), len("root@local"), len("NODES")}
		t.add("TIME", "KIND", "USER", "NODES", "EVENT")
	}
	for _, e := range list {
		t.add(eventRow(e)...)
	}
	for _, row := range t.rows {
		for i, width := range p.widths {
			p.widths[i] = max(width, utf8.RuneCountInString(row[i]))
			row[i] = fmt.Sprintf("%-*s", width, row[i])
		}
	}
	return t
}

// maxEventNodes is how wide the nodes of an event are in the table.
const maxEventNodes = 20

func eventRow(e events.Event) []string {
	user, nodes, text := e.Who(), string(e.Nodes), events.Describe(e)
	if len(nodes) > maxEventNodes && e.NodeCount > 1 {
		number := fmt.Sprintf(" (%d)", e.NodeCount)
		nodes = truncate(nodes, maxEventNodes-len(number)) + number
	}
	if e.Revision != 0 {
		text = fmt.Sprintf("#%d %s", e.Revision, text)
	}
	if e.Message != "" {
		text += " Message: " + e.Message
	}
	return orDashes(e.Time.Local().Format(time.DateTime), string(e.Kind), user, nodes, text)
}

// eventColumns returns all fields of events, for CSV.
func eventColumns(list []events.Event) table {
	t := table{head: strings.Fields(
		"ID TIME KIND USER LOGIN CONTROLLER NODES NODE_COUNT TEXT CODE SUBJECT OUTCOME REVISION MESSAGE")}
	for _, e := range list {
		revision := ""
		if e.Revision != 0 {
			revision = fmt.Sprint(e.Revision)
		}
		t.add(e.ID.String(), e.Time.Format(time.RFC3339Nano), string(e.Kind), e.User, e.Login, e.Controller,
			string(e.Nodes), strconv.Itoa(e.NodeCount), e.Text, e.Code, e.Subject, string(e.Outcome), revision,
			e.Message)
	}
	return t
}
