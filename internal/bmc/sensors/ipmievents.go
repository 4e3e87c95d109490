package sensors

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/bougou/go-ipmi/pkg/command/storage"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/internal/bmc/ipmi"
)

// lastRecords returns the last n records of the System Event Log, the oldest first. A record names only the next one,
// and a log may have thousands. Most BMCs number them in equal steps, so reading begins where the last n should begin.
func lastRecords(ctx context.Context, i *ipmi.Session, n int) ([]*types.SEL, error) {
	var log storage.GetSELInfoResponse
	if err := i.AskUntilDone(ctx, &storage.GetSELInfoRequest{}, &log); err != nil || log.Entries == 0 {
		return nil, err
	}
	if int(log.Entries) <= n {
		return eventsFrom(ctx, i, 0, n)
	}
	first, second, err := event(ctx, i, 0)
	if err != nil {
		return nil, err
	}
	last, _, err := event(ctx, i, lastRecord)
	if err != nil {
		return eventsFrom(ctx, i, 0, n)
	}
	step := second - first.RecordID
	if found, _ := eventsFrom(ctx, i, last.RecordID-step*uint16(n-1), n); len(found) == n {
		return found, nil
	}
	found, err := eventsFrom(ctx, i, 0, n)
	if err != nil {
		return []*types.SEL{last}, err
	}
	return found, nil
}

// eventsFrom reads the log from a record to its end, and returns the last n records. 0 is the first one.
func eventsFrom(ctx context.Context, i *ipmi.Session, id uint16, n int) ([]*types.SEL, error) {
	var found []*types.SEL
	for seen := map[uint16]bool{}; ; {
		record, next, err := event(ctx, i, id)
		if err != nil {
			return nil, err
		}
		found = append(found[max(len(found)+1-n, 0):], record)
		seen[id], seen[record.RecordID] = true, true
		if next == lastRecord || next == 0 || seen[next] {
			return found, nil
		}
		id = next
	}
}

// event returns a record of the log, and the ID of the next one (IPMI 2.0, 31.5).
func event(ctx context.Context, i *ipmi.Session, id uint16) (*types.SEL, uint16, error) {
	var entry storage.GetSELEntryResponse
	if err := i.AskUntilDone(ctx, &storage.GetSELEntryRequest{RecordID: id, ReadBytes: wholeRecord}, &entry); err != nil {
		return nil, 0, err
	}
	record, err := types.ParseSEL(entry.Data)
	if err != nil {
		return nil, 0, fmt.Errorf("record %d of its event log: %w", id, err)
	}
	return record, entry.NextRecordID, nil
}

// eventOf returns a record in words (IPMI 2.0, chapter 32). names has the names of the sensors.
func eventOf(r *types.SEL, names map[sensorID]string) Event {
	e := r.Standard
	if e == nil {
		event := Event{Message: fmt.Sprintf("vendor's record of type %#02x: % x", uint8(r.RecordType), r.Pack()[3:])}
		if r.OEMTimestamped != nil {
			event.Time = eventTime(r.OEMTimestamped.Timestamp)
		}
		return event
	}
	name := fmt.Sprintf("%s sensor %d", e.SensorType, e.SensorNumber)
	data := fmt.Sprintf("event of type %#02x: % x", uint8(e.EventReadingType), r.Pack()[13:])
	event := Event{
		Time:    eventTime(e.Timestamp),
		Message: cmp.Or(names[sensorOf(e.GeneratorID, e.SensorNumber)], name) + ": " + cmp.Or(e.EventString(), data),
	}
	switch severity := e.EventSeverity(); {
	case e.EventDir == types.EventDirDeassertion:
		event.Message += " (deasserted)"
	case severity == types.EventSeverityCritical:
		event.Severity = HealthCritical
	case severity == types.EventSeverityOK:
		event.Severity = HealthOK
	case severity != types.EventSeverityInfo:
		event.Severity = HealthWarning
	}
	return event
}

// eventTime returns the zero value for a time that is unspecified, or counts from the BMC's start (IPMI 2.0, 37.1).
func eventTime(t time.Time) time.Time {
	if t.Unix() <= 0x20000000 || t.Unix() == math.MaxUint32 {
		return time.Time{}
	}
	return t.UTC()
}
