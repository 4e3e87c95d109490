package swarmlab

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// userHz is the unit of the times in /proc/stat, in every Linux that Go runs on.
const userHz = 100

// busyShare of the processors, from which on a run is said to be bound by them.
const busyShare = 0.85

// CPUUsage is what this machine's processors did in some time: all processes and the kernel's own work on packets.
type CPUUsage struct {
	Busy    time.Duration // of all processors together
	Stolen  time.Duration // the part of Busy in which the hypervisor ran other machines
	Elapsed time.Duration
	Count   int
}

// Share returns which part of the time that there was they were busy, from 0 to 1.
func (p CPUUsage) Share() float64 {
	return p.Busy.Seconds() / max(p.Elapsed.Seconds()*float64(p.Count), 1e-9)
}

// A CPUMark is the beginning of a measurement.
type CPUMark struct {
	at           time.Time
	busy, stolen time.Duration
}

// MarkCPU begins a measurement of this machine's processors.
func MarkCPU() (CPUMark, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return CPUMark{}, err
	}
	busy, stolen, err := parseBusy(string(text))
	return CPUMark{time.Now(), busy, stolen}, err
}

// Since returns what the processors did since the mark.
func (m CPUMark) Since() (CPUUsage, error) {
	now, err := MarkCPU()
	return CPUUsage{
		Busy:    now.busy - m.busy,
		Stolen:  now.stolen - m.stolen,
		Elapsed: now.at.Sub(m.at),
		Count:   runtime.NumCPU(),
	}, err
}

// parseBusy reads the first line of proc_stat(5): user, nice, system, idle, iowait, irq, softirq, steal.
func parseBusy(text string) (busy, stolen time.Duration, err error) {
	line, _, _ := strings.Cut(text, "\n")
	fields := strings.Fields(line)
	if len(fields) < 9 || fields[0] != "cpu" {
		return 0, 0, fmt.Errorf("/proc/stat begins with %q", line)
	}
	for i, f := range fields[1:9] {
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("/proc/stat begins with %q: %w", line, err)
		}
		spent := time.Duration(n) * (time.Second / userHz)
		if i != 3 && i != 4 { // idle, iowait
			busy += spent
		}
		if i == 7 {
			stolen = spent
		}
	}
	return busy, stolen, nil
}
