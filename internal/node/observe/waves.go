package observe

import (
	"cmp"
	"strconv"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// The log has the time at which a wave of a rollout began by the clock of the leader of that time. No other clock can
// be compared with that. So each controller records when it first saw the wave, as a fact of each of its nodes, and the
// earliest of those facts counts.

// RecordWave records that this controller has seen the beginning of a wave with the machine that has a MAC. logged is
// the time of the wave in fleet.Rollout.WavesBegun.
func (j *Journal) RecordWave(mac fleet.MAC, logged time.Time) {
	if node, ok := j.nodeOf(mac); ok {
		j.record(node, Sighting{MAC: mac, Kind: kindWave, Subject: subjectOf(logged)})
	}
}

// wavesOf returns fleet.Boot.Waves for a boot. What a boot runs is decided with its script, or without one when its
// agent enrolls.
func (f *facts) wavesOf(b *boot) (waves []fleet.WaveStart) {
	for i := range f.sightings {
		if s := &f.sightings[i]; s.Kind == kindWave {
			logged, _ := strconv.ParseInt(s.Subject, 36, 64) // a wrong subject names no wave
			booted := cmp.Or(b.script, b.first) > s.Stamp
			waves = append(waves, fleet.WaveStart{Logged: time.Unix(0, logged), At: s.At, Booted: booted})
		}
	}
	return waves
}
