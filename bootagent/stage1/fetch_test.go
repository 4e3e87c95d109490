package stage1

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder"
)

var (
	testAgent = bytes.Repeat([]byte("the agent "), 300_000)
	testBlob  = fleet.Blob{Digest: sha256.Sum256(testAgent), Size: int64(len(testAgent))}
)

// startNode returns the swarm client of a node that sends program when it is asked for testAgent. With nil it runs another agent.
func startNode(t *testing.T, address string, program []byte, config seeder.Config) *seeder.Client {
	t.Helper()
	config.Listen = netip.AddrPortFrom(netip.MustParseAddr(address), 0)
	if program != nil {
		config.Files = map[string]*io.SectionReader{fleet.AgentProgramPath + testBlob.Digest.String(): io.NewSectionReader(bytes.NewReader(program), 0, int64(len(program)))}
	}
	c, err := seeder.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// fetch runs the step in an initramfs without the agent. Afterwards that must have testAgent, or after an error nothing new.
func fetch(t *testing.T, c *child) error {
	t.Helper()
	dir := t.TempDir()
	blob, _ := json.Marshal(testBlob)
	if err := os.WriteFile(dir+"/blob", blob, 0o644); err != nil {
		t.Fatal(err)
	}
	c.log = slog.New(slog.DiscardHandler)
	_, err := c.fetchAgent(t.Context(), dir+"/blob", dir+"/agent")
	if got, _ := os.ReadFile(dir + "/agent"); err == nil && !bytes.Equal(got, testAgent) {
		t.Errorf("the file has %d bytes that are not the agent", len(got))
	}
	if files, _ := os.ReadDir(dir); err != nil && len(files) != 1 {
		t.Errorf("%v, and it left %v", err, files)
	}
	return err
}

func TestANodeSendsNothingToUsers(t *testing.T) {
	node := startNode(t, "127.0.0.78", testAgent, seeder.Config{})
	if response, err := http.Get(fmt.Sprint("http://", node.Addr(), fleet.AgentProgramPath, testBlob.Digest)); err == nil {
		response.Body.Close()
		t.Errorf("got %s for a request from an unprivileged port", response.Status)
	}
}

func TestAMachineThatGetsNoAgentReboots(t *testing.T) {
	c := &child{}
	for attempt := 1; attempt <= maxFetchFailures; attempt++ {
		if err := fetch(t, c); err == nil || errors.As(err, &step.PermanentError{}) != (attempt == maxFetchFailures) {
			t.Errorf("attempt %d: %#v", attempt, err)
		}
	}
}

func TestTheDownloadOfTheAgentWaitsForAPortThatIsBlocked(t *testing.T) {
	for blocked, wantFailure := range map[time.Duration]bool{0: false, 50 * time.Second: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := whileUnreachable(t.Context(), began, func() (bool, error) {
				if time.Since(began) >= blocked {
					return true, nil
				}
				time.Sleep(dialTimeout)
				return false, os.ErrDeadlineExceeded
			})
			limit := min(2*blocked, blocked+3*time.Second, 2*time.Minute)
			if took := time.Since(began); (err != nil) != wantFailure || took > limit {
				t.Errorf("a port that forwards after %s: %v after %s", blocked, err, took)
			}
		})
	}
}

func TestAQueuedMachineWaitsAndAsksItsPeersInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var console strings.Builder
		c := &child{log: slog.New(slog.NewTextHandler(&console, nil)), failures: maxFetchFailures - 1}
		c.args.Peers = []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:1"), netip.MustParseAddrPort("10.0.0.2:1")}
		answers := []error{queuedError{900, 7 * time.Second}, queuedError{300, time.Second}, queuedError{2, 0}, nil}
		began, got := time.Now(), ""
		_, err := c.whileQueued(t.Context(), func(peers []netip.AddrPort) (_ bool, err error) {
			got += fmt.Sprintln(time.Since(began), peers)
			err, answers = answers[0], answers[1:]
			return true, err
		})
		want := "0s [10.0.0.1:1 10.0.0.2:1]\n7s [10.0.0.1:1]\n8s [10.0.0.2:1]\n9s [10.0.0.1:1]\n"
		if err != nil || got != want || c.failures != 0 {
			t.Errorf("got %v after %d failures and the attempts\n%swant\n%s", err, c.failures, got, want)
		}
		if !strings.Contains(console.String(), "waiting for the agent: number 300 in the queue") {
			t.Errorf("the console does not show the place:\n%s", &console)
		}
	})
}

const (
	plainHeader  = "HTTP/1.0 200 OK\r\n\r\n"
	gzipHeader   = "HTTP/1.0 200 OK\r\nContent-Encoding: gzip\r\n\r\n"
	queuedHeader = "HTTP/1.0 503 Service Unavailable\r\nSamara-Queue-Place: 7\r\n"
)

func gzipped(parts ...[]byte) string {
	var b strings.Builder
	z := gzip.NewWriter(&b)
	_, _ = z.Write(bytes.Join(parts, nil)) // a Builder does not fail
	_ = z.Close()
	return b.String()
}

func TestOnlyTheAgentIsWrittenOfAResponse(t *testing.T) {
	compressed := gzipped(testAgent)
	for name, c := range map[string]struct{ response, want string }{
		"plain":              {plainHeader + string(testAgent), "<nil>"},
		"compressed":         {gzipHeader + compressed, "<nil>"},
		"more than its size": {gzipHeader + gzipped(testAgent, testAgent), "<nil>"},
		"another program":    {gzipHeader + gzipped([]byte("T"), testAgent), "discarded"},
		"cut off":            {gzipHeader + compressed[:len(compressed)/2], "unexpected EOF"},
		"not gzip":           {gzipHeader + string(testAgent), "invalid header"},
		"a paused node":      {"HTTP/1.0 503 Service Unavailable\r\n\r\n", "HTTP status"},
	} {
		file := t.TempDir() + "/agent"
		body, err := readResponse(bufio.NewReader(strings.NewReader(c.response)))
		if err == nil {
			err = writeVerified(file, body, testBlob)
		}
		got, _ := os.ReadFile(file)
		if !strings.Contains(fmt.Sprint(err), c.want) || bytes.Equal(got, testAgent) != (err == nil) {
			t.Errorf("%s: got %d bytes and %v, want %s", name, len(got), err, c.want)
		}
	}
}

func TestRetryAfterIsFollowedWithinBounds(t *testing.T) {
	for value, want := range map[string]time.Duration{
		"3": 3 * time.Second, "99999999999999999999": maxQueueInterval, "-1": 0, "tomorrow": 0,
	} {
		_, err := readResponse(bufio.NewReader(strings.NewReader(queuedHeader + "Retry-After: " + value + "\r\n\r\n")))
		if err != (queuedError{7, want}) {
			t.Errorf("Retry-After %s: got %#v, want place 7 and %s", value, err, want)
		}
	}
}

func FuzzReadHeader(f *testing.F) {
	f.Add("HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\nx")
	f.Add("HTTP/1.0 404 Not Found\r\n\r\n")
	f.Add(queuedHeader + "Retry-After: 3\r\n\r\n")
	f.Add(gzipHeader + gzipped([]byte("x")))
	f.Fuzz(func(t *testing.T, response string) {
		_, err := readResponse(bufio.NewReader(strings.NewReader(response)))
		if err == nil && !strings.Contains(response, " 200 OK") {
			t.Errorf("accepted %q", response)
		}
	})
}
