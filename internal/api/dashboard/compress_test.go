package dashboard

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestOnlyAnswersWithoutSecretsAreCompressed(t *testing.T) {
	names := `{"racks":"` + strings.Repeat("c0001,", 20_000) + `",`
	problems := `"problems":"` + strings.Repeat("hunter2,", 20_000) + `"}`
	for name, c := range map[string]struct {
		path, answer string
		atMost       int // bytes
		secrets      int // that are sent as they are, but for one at the border of two blocks
	}{
		"a table":          {"/v1/table", names, 2000, 0},
		"an empty answer":  {"/v1/table", "", 40, 0},
		"the overview":     {"/v1/overview", names + problems, 2000 + len(problems), 19_998},
		"a node's secrets": {"/v1/nodes/n1/files", problems, len(problems), 20_000},
		"a session":        {"/v1/session", names, len(names), 0},
	} {
		api := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(len(c.answer)))
			w.WriteHeader(http.StatusOK)
			_, _ = io.WriteString(w, c.answer)
		})
		w := get(Handler(api, func() []string { return nil }), c.path, "Accept-Encoding", "gzip")
		sent, got := w.Body.String(), w.Body.String()
		if w.Header().Get("Content-Encoding") == "gzip" && w.Header().Get("Content-Length") == "" {
			got = gunzip(t, w.Body)
		}
		if secrets := strings.Count(sent, "hunter2"); got != c.answer || len(sent) > c.atMost || secrets < c.secrets {
			t.Errorf("%s: got %.40q in %d bytes with %d plain secrets", name, got, len(sent), secrets)
		}
	}
}

func TestEachLineOfACompressedStreamArrivesAtOnce(t *testing.T) {
	lines := make(chan string)
	api := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c := http.NewResponseController(w)
		for err := c.Flush(); err == nil && c.SetWriteDeadline(time.Time{}) == nil; err = c.Flush() {
			line, ok := <-lines
			if !ok {
				return
			}
			_, _ = io.WriteString(w, line)
		}
	})
	server := httptest.NewServer(Handler(api, func() []string { return nil }))
	defer server.Close()
	defer close(lines)
	server.Client().Timeout = time.Minute
	response, err := server.Client().Get(server.URL + "/v1/overview")
	if err != nil || !response.Uncompressed {
		t.Fatalf("got %v, %v, want a compressed answer", response, err)
	}
	defer response.Body.Close()
	answer := bufio.NewReader(response.Body)
	for _, want := range []string{"{}\n", `{"problems":[]}` + "\n", strings.Repeat("n1,", 30_000) + "\n"} {
		lines <- want
		if got, err := answer.ReadString('\n'); got != want {
			t.Fatalf("got %.40q, %v, want %.40q", got, err, want)
		}
	}
}
