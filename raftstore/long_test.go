//go:build system && long

package raftstore

import "testing"

func TestManyFlippedBitsAreNoticedOrHarmless(t *testing.T) { flipBits(t, 60) }

func TestStoreKeepsWhatItAcknowledgedWhenKilledOften(t *testing.T) { killRepeatedly(t, 12) }
