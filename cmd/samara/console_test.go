package main

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func TestConsoleEndsWithTheEscapeCharacter(t *testing.T) {
	for typed, want := range map[string]struct {
		sent string
		end  error
	}{
		"ls &.\r&.rest":   {"ls &.\r", errDetached},
		"&.":              {"", errDetached},
		"&&.\r":           {"&.\r", io.EOF},
		"a\r&b\n&":        {"a\r&b\n", io.EOF},
		"~.\r plain text": {"~.\r plain text", io.EOF},
	} {
		for how, in := range map[string]io.Reader{"at once": strings.NewReader(typed), "typed": iotest.OneByteReader(strings.NewReader(typed))} {
			var sent []byte
			var err error
			for r := (&escapeReader{in: in, escape: '&'}); err == nil; {
				p := make([]byte, 64)
				var n int
				n, err = r.Read(p)
				sent = append(sent, p[:n]...)
			}
			if string(sent) != want.sent || !errors.Is(err, want.end) {
				t.Errorf("%q %s: sent %q, %v; want %q, %v", typed, how, sent, err, want.sent, want.end)
			}
		}
	}
	settings.Observe(t, fleet.Node{Name: "n1", Settings: fleet.Settings{BMC: fleet.BMC{EscapeChar: "&"}}}, "bmc.escape_char", "&")
}

func TestAttachedTerminalShowsNoTimes(t *testing.T) {
	const now = "2026-12-23T06:50:01Z "
	var out bytes.Buffer
	s := timeStripper{out: &out}
	for _, o := range []api.ConsoleOutput{
		{Text: []byte(now + "one\r\n" + now + "log"), Gap: true}, {Text: []byte("in: ")}, {}, {Text: []byte("x\r\n" + now[:5])}, {Text: []byte(now[5:] + "two")},
		{Text: []byte(now + "[samara head2] console connected\r\n"), Gap: true},
	} {
		if err := s.write(o); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := out.String(), "one\r\nlogin: x\r\ntwo\r\n[samara head2] console connected\r\n"; got != want {
		t.Errorf("shows %q, want %q", got, want)
	}
}
