package sensors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/bmc/redfish"
)

// A logService is a log of a system or a manager.
type logService struct {
	LogEntryType string
	Entries      redfish.Link
}

// lastEvents returns the last n entries of the log with the events of the hardware, the oldest first. With an error,
// they may not be the last ones.
func lastEvents(ctx context.Context, r *redfish.Session, n int) ([]Event, error) {
	logs, err := eventLogs(ctx, r)
	for _, l := range logs {
		if events, err := readLog(ctx, r, l.Entries.Path, n); err != nil || len(events) > 0 {
			return events, err
		}
	}
	if len(logs) == 0 {
		return nil, cmp.Or(err, errors.New("its BMC has none that is known to hold events of the hardware"))
	}
	return nil, nil
}

// eventLogs returns the logs with events of the hardware, the best first. BMCs also log logins and POST codes.
func eventLogs(ctx context.Context, r *redfish.Session) (logs []logService, failed error) {
	note := func(err error) {
		if !errors.Is(err, redfish.ErrNoLink) {
			failed = cmp.Or(failed, err)
		}
	}
	manager, err := r.Manager(ctx)
	note(err)
	ofSystem, err := redfish.Members[redfish.Link](ctx, r, r.System.LogServices.Path)
	note(err)
	ofManager, err := redfish.Members[redfish.Link](ctx, r, manager.LogServices.Path)
	note(err)
	read := func(in []redfish.Link, id string) (l logService) {
		if i := slices.IndexFunc(in, func(l redfish.Link) bool { return strings.EqualFold(l.ID(), id) }); i >= 0 {
			note(r.Get(ctx, in[i].Path, &l))
		}
		return l
	}
	logs = slices.DeleteFunc([]logService{
		read(ofSystem, "IML"),         // HPE
		read(ofSystem, "PlatformLog"), // Lenovo, whose SEL has no entries by Redfish
		read(ofSystem, "StandardLog"), // its older firmware
		read(ofSystem, "EventLog"),    // OpenBMC, whose SEL has poorer messages
		read(ofSystem, "SEL"),
		read(ofManager, "SEL"), // Dell and AMI
		read(ofSystem, "Log1"), // Supermicro
	}, func(l logService) bool { return l.Entries.Path == "" })
	others := slices.Concat(ofSystem, ofManager)
	for i := 0; i < min(len(others), redfish.MaxMembers) && len(logs) == 0; i++ {
		if l := read(others[i:], others[i].ID()); l.LogEntryType == "SEL" && l.Entries.Path != "" {
			logs = append(logs, l)
		}
	}
	return logs, failed
}

// A logEntry is an entry of a log, or only a link to one.
type logEntry struct {
	redfish.Link
	ID                               string `json:"Id"`
	MessageID                        string `json:"MessageId"`
	Created, Name, Message, Severity string
}

func (e logEntry) time() time.Time {
	t, _ := time.Parse(time.RFC3339, e.Created) // an iLO has zeros while its clock is not set
	return t
}

// compareEntries orders entries by their numbers, or else by time: after a restart, a BMC's clock may be years behind.
func compareEntries(a, b logEntry) int {
	i, errA := strconv.ParseUint(cmp.Or(a.ID, a.Link.ID()), 10, 64)
	j, errB := strconv.ParseUint(cmp.Or(b.ID, b.Link.ID()), 10, 64)
	if errA == nil && errB == nil {
		return cmp.Compare(i, j)
	}
	return a.time().Compare(b.time())
}

// readLog returns the last n entries of a log, the oldest first. A log has thousands, on pages, and the newest first
// (Dell) or last (most others).
func readLog(ctx context.Context, r *redfish.Session, path string, n int) ([]Event, error) {
	var p redfish.Page[logEntry]
	if err := r.Get(ctx, path, &p); err != nil || len(p.Members) == 0 {
		return nil, err
	}
	entries := p.Members
	newestFirst := compareEntries(entries[0], entries[len(entries)-1]) > 0
	if skip := p.Count - n; !newestFirst && skip > len(entries) {
		// A BMC without $skip rejects or ignores it.
		var end redfish.Page[logEntry]
		err := r.Get(ctx, fmt.Sprintf("%s?$skip=%d", path, skip), &end)
		if err == nil && len(end.Members) > 0 && end.Members[0] != entries[0] {
			p, entries = end, end.Members
		}
	}
	var failed error
	for pages := 1; p.Next != "" && len(p.Members) > 0 && (!newestFirst || len(entries) < n) && failed == nil; pages++ {
		next := p.Next
		p, failed = redfish.Page[logEntry]{}, fmt.Errorf("it has more than %d pages", redfish.MaxPages)
		if pages < redfish.MaxPages {
			failed = r.Get(ctx, next, &p)
		}
		if entries = append(entries, p.Members...); !newestFirst {
			entries = lastEntries(entries, n)
		}
	}
	if failed != nil && !newestFirst {
		return nil, fmt.Errorf("its last entries were not reached: %w", failed)
	}
	if newestFirst {
		slices.Reverse(entries)
	}
	var events []Event
	for _, e := range lastEntries(entries, n) {
		if e == (logEntry{Link: e.Link}) {
			if err := r.Get(ctx, e.Path, &e); err != nil {
				failed = cmp.Or(failed, err)
				continue
			}
		}
		events = append(events, Event{Time: e.time(), Severity: healthOf(e.Severity), Message: e.text()})
	}
	return events, failed
}

// lastEntries sorts entries, which OpenBMC lists in the order of the alphabet, and returns the last n.
func lastEntries(entries []logEntry, n int) []logEntry {
	slices.SortStableFunc(entries, compareEntries)
	return entries[max(0, len(entries)-n):]
}

// selField matches a field in the messages of AMI, which list all fields of the IPMI record.
var selField = regexp.MustCompile(`(\w+) : ([^,]*)`)

func (e logEntry) text() string {
	fields := map[string]string{}
	for _, match := range selField.FindAllStringSubmatch(e.Message, 32) {
		fields[match[1]] = match[2]
	}
	if fields["Sensor_Type"] != "" && fields["Event_Type"] != "" {
		sensor := cmp.Or(fields["Sensor_Name"], fields["Sensor_Type"]+" "+fields["Sensor_Number"])
		return fmt.Sprintf("%s: %s (%s)", sensor, fields["Event_Type"], fields["Event_Dir"])
	}
	return cmp.Or(e.Message, e.MessageID, e.Name)
}
