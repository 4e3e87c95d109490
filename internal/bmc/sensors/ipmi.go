package sensors

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/dcmi"
	"github.com/bougou/go-ipmi/pkg/command/sensor"
	"github.com/bougou/go-ipmi/pkg/command/storage"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/ipmi"
)

const (
	lastRecord  = 0xffff // the ID that follows the last record of a list, and that asks for that record
	wholeRecord = 0xff   // as a number of bytes to read
	maxSDRs     = 4096   // a GPU server has some hundreds
	sdrPiece    = 16     // bytes of a record that all BMCs send at once
)

// A sensorID identifies a sensor among all controllers of a machine.
type sensorID struct {
	owner, lun uint8
	number     types.SensorNumber
}

func sensorOf(owner types.GeneratorID, number types.SensorNumber) sensorID {
	return sensorID{owner.OwnerID(), owner.LUN(), number}
}

// ReadIPMI is like ReadRedfish. What the BMC refuses is a warning, and the rest is read all the same.
func ReadIPMI(ctx context.Context, i *ipmi.Session, events int, s *Sensors) error {
	var total dcmi.GetDCMIPowerReadingResponse
	if i.Ask(ctx, &dcmi.GetDCMIPowerReadingRequest{}, &total) == nil && total.PowerMeasurementActive { // DCMI is optional
		watts := float64(total.CurrentPower)
		s.Readings = append(s.Readings, Reading{Kind: KindPower, Name: "System (DCMI)", Value: &watts, Unit: "W"})
	}
	names := map[sensorID]string{}
	err := readSensors(ctx, i, names, s)
	if ipmi.IsRefusal(err) && !errors.Is(err, bmc.ErrBusy) {
		s.Warnings, err = append(s.Warnings, "cannot list the sensors: "+err.Error()), nil
	}
	if err != nil || events == 0 {
		return err
	}
	records, err := lastRecords(ctx, i, events)
	for _, r := range records {
		s.Events = append(s.Events, eventOf(r, names))
	}
	if ipmi.IsRefusal(err) && !errors.Is(err, bmc.ErrBusy) {
		s.Warnings, err = append(s.Warnings, "cannot read the event log: "+err.Error()), nil
	}
	return err
}

// readSensors adds the readings of the sensors in the Sensor Data Repository to s, and the names of all to names.
func readSensors(ctx context.Context, i *ipmi.Session, names map[sensorID]string, s *Sensors) error {
	var unread []string
	defer func() {
		if len(unread) > 0 {
			s.Warnings = append(s.Warnings, "cannot read the sensors "+strings.Join(unread, ", "))
		}
	}()
	repository := sdrReader{bmc: i, size: wholeRecord}
	seen := map[uint16]bool{}
	for id := uint16(0); id != lastRecord && !seen[id]; { // some BMCs begin again after the last record
		if seen[id] = true; len(seen) > maxSDRs {
			return fmt.Errorf("its BMC lists more than %d sensors", maxSDRs)
		}
		data, next, err := repository.read(ctx, id)
		if id == 0 && ipmi.HasCode(err, types.CodeRequestedDataNotPresent) { // it is empty
			return nil
		} else if err != nil {
			return err
		}
		id = next
		full, name := parseSDR(data, names)
		if full == nil {
			continue
		}
		r, err := readSensor(ctx, i, full)
		switch {
		case ipmi.IsRefusal(err), errors.Is(err, errors.ErrUnsupported):
			unread = append(unread, name)
		case err != nil:
			return err
		case r.Kind != "":
			r.Name = name
			s.Readings = append(s.Readings, r)
		}
	}
	return nil
}

// parseSDR adds the name of a record's sensor to names. It returns the record if it is a full one: only those have what
// converts a reading (IPMI 2.0, 43.1).
func parseSDR(data []byte, names map[sensorID]string) (_ *types.SDRFull, name string) {
	var r *types.SDR
	if ipmi.Guard(func() (err error) { r, err = types.ParseSDR(data, 0); return err }) != nil {
		return nil, ""
	}
	name, _, _ = strings.Cut(r.SensorName(), "\x00")
	name = strings.TrimSpace(name)
	switch {
	case r.Full != nil:
		names[sensorOf(r.Full.GeneratorID, r.SensorNumber())] = name
	case r.Compact != nil:
		names[sensorOf(r.Compact.GeneratorID, r.SensorNumber())] = name
	case r.EventOnly != nil:
		names[sensorOf(r.EventOnly.GeneratorID, r.SensorNumber())] = name
	}
	return r.Full, name
}

// readSensor returns a reading without its name. It has no kind if the sensor is absent, or measures something else.
func readSensor(ctx context.Context, i *ipmi.Session, full *types.SDRFull) (Reading, error) {
	r := kindOf(full)
	if r.Kind == "" {
		return r, nil
	}
	// The sensors of other controllers need bridging, and non-linear ones have other factors for each reading.
	if full.GeneratorID.OwnerID() != types.BMC_SA || full.LinearizationFunc&0x7f >= 0x70 {
		return r, errors.ErrUnsupported
	}
	ctx = client.WithCommandContext(ctx, new(client.CommandContext).WithResponderLUN(full.GeneratorID.LUN()))
	var now sensor.GetSensorReadingResponse
	err := i.Ask(ctx, &sensor.GetSensorReadingRequest{SensorNumber: uint8(full.SensorNumber)}, &now)
	if ipmi.HasCode(err, types.CodeRequestedDataNotPresent, types.CodeNotSupported) ||
		err == nil && (now.ReadingUnavailable || now.SensorScanningDisabled) {
		return Reading{}, nil
	} else if err != nil {
		return r, err
	}
	value := types.ConvertReading(now.Reading, full.SensorUnit.AnalogDataFormat, full.ReadingFactors,
		full.LinearizationFunc)
	switch full.SensorUnit.BaseUnit {
	case types.SensorUnitType_DegreesF:
		value = (value - 32) / 1.8
	case types.SensorUnitType_DegreesK:
		value -= 273.15
	}
	if value = math.Round(value*100) / 100; !math.IsNaN(value) && !math.IsInf(value, 0) {
		r.Value = &value
	}
	switch {
	case !full.SensorEventReadingType.IsThreshold(): // HPE gives readings to discrete sensors, whose bits are states
	case now.Above_UCR || now.Above_UNR || now.Below_LCR || now.Below_LNR:
		r.Health = HealthCritical
	case now.Above_UNC || now.Below_LNC:
		r.Health = HealthWarning
	default:
		r.Health = HealthOK
	}
	return r, nil
}

// kindOf returns a reading with the kind and unit of a sensor, or without them if it is of no interest.
func kindOf(full *types.SDRFull) Reading {
	switch u := full.SensorUnit; {
	case !u.IsAnalog():
	case u.Percentage:
		if full.SensorType == types.SensorTypeFan {
			return Reading{Kind: KindFan, Unit: "%"}
		}
	case u.BaseUnit >= types.SensorUnitType_DegreesC && u.BaseUnit <= types.SensorUnitType_DegreesK:
		return Reading{Kind: KindTemperature, Unit: "C"}
	case u.BaseUnit == types.SensorUnitType_RPM:
		return Reading{Kind: KindFan, Unit: "RPM"}
	case u.BaseUnit == types.SensorUnitType_Watts && u.ModifierRelation == 0: // not watt-hours
		return Reading{Kind: KindPower, Unit: "W"}
	}
	return Reading{}
}

// An sdrReader reads Sensor Data Records: whole, or in pieces once the BMC has refused that (IPMI 2.0, 33.12).
type sdrReader struct {
	bmc         *ipmi.Session
	size        int // bytes that a request asks for
	reservation uint16
}

// read returns a record and the ID of the next one.
func (r *sdrReader) read(ctx context.Context, id uint16) (data []byte, next uint16, err error) {
	for range 2 * ipmi.Tries {
		data, next, err = r.readPieces(ctx, id)
		switch {
		case ipmi.HasCode(err, types.CodeReservationCanceled): // there is none yet, or another program has made one
			var reserved storage.ReserveSDRRepoResponse
			if err := r.bmc.AskUntilDone(ctx, &storage.ReserveSDRRepoRequest{}, &reserved); err != nil {
				return nil, 0, err
			}
			r.reservation = reserved.ReservationID
		case ipmi.IsRefusal(err) && r.size == wholeRecord: // BMCs refuse the size by several codes
			r.size = sdrPiece
		default:
			return data, next, err
		}
	}
	return nil, 0, err
}

func (r *sdrReader) readPieces(ctx context.Context, id uint16) (data []byte, next uint16, err error) {
	for length := types.SDRRecordHeaderSize; len(data) < length; {
		request := &storage.GetSDRRequest{
			ReservationID: r.reservation,
			RecordID:      id,
			ReadOffset:    uint8(len(data)),
			ReadBytes:     uint8(min(length-len(data), sdrPiece)),
		}
		if len(data) == 0 && r.size == wholeRecord {
			request.ReadBytes = wholeRecord
		}
		var piece storage.GetSDRResponse
		if err := r.bmc.AskUntilDone(ctx, request, &piece); err != nil {
			return nil, 0, err
		}
		data, next = append(data, piece.RecordData...), piece.NextRecordID
		if len(piece.RecordData) == 0 {
			break
		}
		// The header ends with the type of the record and the length of the rest, which only sensors need.
		if len(data) >= types.SDRRecordHeaderSize && types.SDRRecordType(data[3]) <= types.SDRRecordTypeEventOnly {
			length = min(types.SDRRecordHeaderSize+int(data[4]), math.MaxUint8)
		}
	}
	return data, next, nil
}
