package simulate

import "time"

// Costs describe what the processors of nodes, controllers and HTTP servers can do. A zero value is no limit.
type Costs struct {
	Cores int `json:"cores,omitempty"` // of every machine

	// CPU-seconds per GB. A node verifies a piece on one core, which is taken to last as long as all of Download.
	Download   float64 `json:"download,omitempty"`   // of a node, verification included
	Upload     float64 `json:"upload,omitempty"`     // of a node
	Controller float64 `json:"controller,omitempty"` // to send, the first verification included
	HTTPServer float64 `json:"http_server,omitempty"`
	HTTPClient float64 `json:"http_client,omitempty"` // it has one connection, and so uses one core

	// Bytes per second that more cores do not raise.
	Serial     float64 `json:"serial,omitempty"`     // of all that a node receives
	Connection float64 `json:"connection,omitempty"` // of one BitTorrent connection
}

func (c Costs) valid() bool {
	perGB := []float64{c.Download, c.Upload, c.Controller, c.HTTPServer, c.HTTPClient}
	for _, cost := range perGB {
		if cost != 0 && (!rate(cost) || c.Cores < 1) {
			return false
		}
	}
	return (c.Serial == 0 || rate(c.Serial)) && (c.Connection == 0 || rate(c.Connection))
}

// nanos are Costs as nanoseconds per byte, which is the same unit as seconds per GB.
type nanos struct {
	download, upload, controller, httpServer float64 // on all cores
	verify, connection                       float64
}

func (c Costs) nanos() nanos {
	cores := float64(max(1, c.Cores))
	return nanos{
		download:   c.Download / cores,
		upload:     c.Upload / cores,
		controller: c.Controller / cores,
		httpServer: c.HTTPServer / cores,
		verify:     c.Download,
		connection: newLine(c.Connection, 0).perByte,
	}
}

// A processor is all cores of a machine, as the time until which they are busy.
type processor int64

// take processes n bytes from now on, and returns when that is done.
func (p *processor) take(now, n int64, perByte float64) int64 {
	if perByte == 0 {
		return now
	}
	*p = processor(max(int64(*p), now) + int64(float64(n)*perByte))
	return int64(*p)
}

// HTTP computes how long the nodes of a valid scenario need at least to download the image without any hash from HTTP
// servers that have the links of controllers. All nodes start at once and have the links of s.Node, none fails, and
// the servers share the load evenly.
func (s Scenario) HTTP(servers int) time.Duration {
	s = s.filled()
	link := func(rate float64) float64 { return newLine(rate, s.Net.Overhead).perByte }
	server := max(link(s.ControllerRate), s.Costs.nanos().httpServer) * float64(s.Nodes) / float64(servers)
	rack := link(s.RackUplink) * float64(s.RackSize)
	return time.Duration(float64(s.Size) * max(server, rack, link(s.Node.Down), s.Costs.HTTPClient))
}
