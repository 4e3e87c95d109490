package api

import (
	"context"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/internal/monitor/redact"
	"github.com/samara-hpc/samara/internal/node/nodelog"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/overlay/driftpoll"
)

// overlayRoutes answers the endpoints of overlays as a controller would, without rendering any.
func overlayRoutes() RouteList {
	files := fleet.NodeFiles{SystemID: "1", RuntimeID: "2", Revision: 7, Files: []fleet.NodeFile{{Path: "/etc/hosts", Mode: 0o644, Content: []byte("x"), Digest: fleet.Digest{1}, Overlay: "hosts"}}, OnChange: map[string]string{"hosts": "true"}}
	missing := drift.Difference{Path: "/etc/hosts", Overlay: "hosts", Kind: drift.Drifted, What: []string{"missing"}}
	log := ControllerLog{ID: "head", Text: "msg=serving\n"}
	lines := []nodelog.Line{{Source: nodelog.Kernel, Seq: 1, Text: "Linux version 6.1"}}
	return RouteList{
		ListOverlays.Bind(func(context.Context, *Request, None) ([]OverlayView, error) {
			return []OverlayView{{Overlay: fleet.Overlay{Name: "hosts", Files: []fleet.OverlayFile{{Path: "/etc/hosts.ww", Mode: 0o644, Size: 1, Digest: fleet.Digest{1}}}}, Shipped: true, Nodes: []string{"n1"}}}, nil
		}),
		GetOverlayFile.Bind(func(context.Context, *Request, None) (FileContent, error) {
			return FileContent{Content: []byte("x")}, nil
		}),
		ChangeOverlay.Bind(func(context.Context, *Request, OverlayChange) (Change, error) {
			return Change{Changed: []Difference{}}, nil
		}),
		ChangeOverlays.Bind(func(context.Context, *Request, OverlaysChange) (Change, error) {
			return Change{Changed: []Difference{}}, nil
		}),
		CheckOverlays.Bind(func(_ context.Context, _ None, progress func(Progress)) ([]*overlay.Failure, error) {
			progress(Progress{Step: "render", Note: "1 of 1 nodes"})
			return []*overlay.Failure{{Node: "n1", Overlay: "site", Path: "/x.ww", Reason: "x.ww:1: no such field"}}, nil
		}),
		GetNodeFiles.Bind(func(context.Context, *Request, None) (fleet.NodeFiles, error) { return files, nil }),
		GetAppliedFiles.Bind(func(context.Context, *Request, None) (fleet.NodeFiles, error) { return files, nil }),
		RefreshNodes.Bind(func(_ context.Context, r RefreshRequest, progress func(Progress)) (Refreshed, error) {
			progress(Progress{Step: "refresh", Note: "1 of 1 nodes"})
			return Refreshed{Failures: []RefreshFailure{{Node: "n1", Reason: "it does not run"}}, Reboot: []string{"n2"}}, nil
		}),
		DiffNodes.Bind(func(context.Context, DiffRequest, func(Progress)) (NodeDiffs, error) {
			return NodeDiffs{Differences: []drift.Shared{{Nodes: []string{"n1"}, Difference: missing}}}, nil
		}),
		PeerInspect.Bind(func(context.Context, *Request, driftpoll.Poll) (map[string]drift.Result, error) {
			return map[string]drift.Result{"n1": {ID: "i", Serial: 1, Differences: []drift.Difference{missing}}}, nil
		}),
		AgentInspection.Bind(func(context.Context, *Request, drift.Result) (None, error) { return None{}, nil }),
		PowerNodes.Bind(func(_ context.Context, r PowerRequest, progress func(Progress)) ([]power.Result, error) {
			return []power.Result{{Node: "n1", State: power.StateOn}, {Node: "n2", Error: "no answer"}}, nil
		}),
		CheckPower.Bind(func(context.Context, PowerCheckRequest, func(Progress)) ([]power.Check, error) {
			return []power.Check{{Node: "n1", Protocol: "redfish", Actions: map[power.Action]string{power.On: "On"}}}, nil
		}),
		ReadSensors.Bind(func(context.Context, SensorsRequest, func(Progress)) ([]sensors.Sensors, error) {
			return []sensors.Sensors{{
				Node:     "n1",
				Readings: []sensors.Reading{{Kind: sensors.KindFan, Name: "Fan 1", Value: new(40.5), Unit: "%"}},
				Events:   []sensors.Event{{Message: "Log cleared"}},
			}}, nil
		}),
		RecordBMCs.Bind(func(context.Context, RecordRequest, func(Progress)) ([]power.Recording, error) {
			return []power.Recording{{Answers: []bmc.Answer{{Request: "/redfish/v1/", JSON: []byte("{}")}}}}, nil
		}),
		Redact.Bind(func(context.Context, RedactRequest, func(Progress)) ([]redact.File, error) {
			return []redact.File{{Name: "a.log", Content: redact.Mark}}, nil
		}),
		ControllerLogs.Bind(func(context.Context, *Request, None) ([]ControllerLog, error) {
			return []ControllerLog{log}, nil
		}),
		RecordPprof.Bind(func(context.Context, PprofRequest, func(Progress)) ([]ControllerPprof, error) {
			return []ControllerPprof{{ID: "head", Profiles: map[string][]byte{"cpu": {1}}}}, nil
		}),
		PeerPprof.Bind(func(context.Context, PprofRequest, func(Progress)) (map[string][]byte, error) {
			return map[string][]byte{"cpu": {1}}, nil
		}),
		PeerControllerLog.Bind(func(context.Context, *Request, None) (ControllerLog, error) { return log, nil }),
		ReadConsole.Bind(ServeConsole(func(_ context.Context, _ string, _ ConsoleQuery, send func(ConsoleOutput)) error {
			send(ConsoleOutput{Text: []byte("2026-12-23T06:50:01Z login: "), Gap: true, Next: ConsoleCursor{"head", 28}})
			return nil
		})),
		WriteConsole.Bind(func(context.Context, *Request, ConsoleInput) (None, error) { return None{}, nil }),
		ReadLogs.Bind(func(context.Context, *Request, None) (nodelog.Log, error) {
			return nodelog.Log{Lines: lines}, nil
		}),
		PeerLogs.Bind(func(context.Context, *Request, None) (nodelog.Stored, error) {
			return nodelog.Stored{Lines: lines}, nil
		}),
		AgentLogs.Bind(func(context.Context, *Request, nodelog.Batch) (None, error) { return None{}, nil }),
		AgentFiles.Bind(func(context.Context, *Request, fleet.FilesRequest) (fleet.NodeFiles, error) { return files, nil }),
		GetHostFiles.Bind(func(context.Context, *Request, None) (HostFiles, error) {
			return HostFiles{"10.1.0.11\tn1\n", "n1 ssh-ed25519 AAAA\n"}, nil
		}),
		ListSecrets.Bind(func(context.Context, *Request, None) ([]SecretFile, error) {
			return []SecretFile{{Path: "/etc/munge/munge.key", Size: 1024, Revision: 7}}, nil
		}),
		SetSecret.Bind(func(context.Context, *Request, SecretContent) (Change, error) {
			return Change{Changed: []Difference{}}, nil
		}),
		SetNodeSecrets.Bind(func(context.Context, *Request, NodeSecretContents) (Change, error) {
			return Change{Changed: []Difference{}}, nil
		}),
		DeleteSecret.Bind(func(context.Context, *Request, None) (Change, error) {
			return Change{Changed: []Difference{}}, nil
		}),
	}
}
