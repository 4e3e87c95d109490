package lab

import "testing"

func TestFramesCutShortAreNoPackets(t *testing.T) {
	frame := make([]byte, 14+20+20)
	frame[12], frame[14], frame[14+9] = 0x08, 0x45, 6
	for size := range frame {
		if p, ok := parsePacket(frame[:size]); ok {
			t.Errorf("%d bytes of a frame are %+v", size, p)
		}
	}
	for i := range frame { // whatever stands in it, nothing is read beyond it
		frame[i] = 0xff
		parsePacket(frame)
	}
}

func TestCounters(t *testing.T) {
	const text = "Inter-|   Receive                                                |  Transmit\n" +
		" face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed\n" +
		"    lo:     100       1    0    0    0     0          0         0      200       1    0    0    0     0       0          0\n" +
		"rack1: 12345678901 5 0 0 0 0 0 0 42 6 0 0 0 0 0 0\n"
	got, err := parseCounters([]byte(text))
	want := Traffic{Out: 12345678901, In: 42}
	if err != nil || got["rack1"] != want || len(got) != 2 {
		t.Errorf("got %v, %v, want rack1 with %v", got, err, want)
	}
	for _, bad := range []string{"eth0: 1 2 3\n", "eth0: x 0 0 0 0 0 0 0 1\n"} {
		if _, err := parseCounters([]byte(bad)); err == nil {
			t.Errorf("%q is taken for counters", bad)
		}
	}
}
