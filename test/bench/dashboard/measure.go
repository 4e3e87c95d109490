package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

const pages = 10 // whose processor time is measured

// A result is what is written as JSON. Bytes are those on the viewer's link, in both directions.
type result struct {
	Nodes       int `json:"nodes"`
	Controllers int `json:"controllers"`
	comparison

	Changes    float64 `json:"changes_per_s"`       // achieved while Bytes were measured
	Bytes      float64 `json:"bytes_per_s"`         // of one open page, after its first paint
	PollBytes  int64   `json:"poll_bytes_per_s"`    // of a page that would ask for GET /v1/nodes each second instead
	FirstPaint float64 `json:"first_paint_s"`       // the median of FirstPaints
	QuietPaint float64 `json:"quiet_first_paint_s"` // the same before the nodes began to reboot
	TablePaint float64 `json:"table_paint_s"`       // the median of TablePaints
	Search     float64 `json:"search_ms"`           // the median of Searches, after all views have loaded
	CPU        float64 `json:"cpu_cores"`           // the mean of WithPages less that of WithoutPages

	QuietTablePaint float64 `json:"quiet_table_paint_s"` // TablePaint before the nodes began to reboot
	QuietSearch     float64 `json:"quiet_search_ms"`     // the same for Search

	FirstPaints  []float64 `json:"first_paints_s"` // from navigation to the mark grid-painted, with an empty cache
	TablePaints  []float64 `json:"table_paints_s"` // the same for the table of nodes, and the mark table-painted
	Searches     []float64 `json:"searches_ms"`    // from entering a serial number until the list shows its node
	Requests     []string  `json:"other_requests"` // of the open page beside its stream; CPU does not include them
	WithoutPages []sample  `json:"without_pages"`
	WithPages    []sample  `json:"with_pages"`
}

// A sample is the load during one window.
type sample struct {
	Cores   float64 `json:"cpu_cores"` // of the controller
	Changes float64 `json:"changes_per_s"`
}

// measureDelays returns a result that has only the times of first paints and of searches.
func (b *bench) measureDelays(ctx context.Context) (r result, err error) {
	if err := b.runChromium(ctx, b.rounds, 0, &r); err != nil {
		return r, err
	}
	r.FirstPaint, r.TablePaint, r.Search = median(r.FirstPaints), median(r.TablePaints), median(r.Searches)
	return r, nil
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

func (b *bench) measure(ctx context.Context) (result, error) {
	r := result{Nodes: b.nodes, Controllers: b.controllers}
	harness.Logf("Chromium opens the page")
	whileOpen, err := b.sample(func() error { return b.runChromium(ctx, 0, 6*b.window, &r) })
	if err != nil {
		return r, err
	}
	r.Changes = whileOpen.Changes
	delays, err := b.measureDelays(ctx)
	if err != nil {
		return r, err
	}
	r.FirstPaints, r.TablePaints, r.Searches = delays.FirstPaints, delays.TablePaints, delays.Searches
	r.FirstPaint, r.TablePaint, r.Search = delays.FirstPaint, delays.TablePaint, delays.Search

	sessions := make([]session, pages)
	for i := range sessions {
		if sessions[i], err = b.logIn(ctx); err != nil {
			return r, err
		}
	}
	if r.PollBytes, err = b.poll(ctx, sessions[0]); err != nil {
		return r, err
	}
	for round := range b.rounds { // in turns, so that a drift of the load affects both alike
		without, err := b.watch(ctx, nil)
		if err != nil {
			return r, err
		}
		with, err := b.watch(ctx, sessions)
		if err != nil {
			return r, err
		}
		harness.Logf("round %d: %.2f cores without pages, %.2f with %d", round+1, without.Cores, with.Cores, pages)
		r.WithoutPages, r.WithPages = append(r.WithoutPages, without), append(r.WithPages, with)
		r.CPU += (with.Cores - without.Cores) / float64(b.rounds)
	}
	return r, nil
}

// sample returns the load while do runs.
func (b *bench) sample(do func() error) (sample, error) {
	pid, err := b.controller.Process().PID()
	if err != nil {
		return sample{}, err
	}
	before, errBefore := lab.ProcessorTime(pid.Number)
	began, changes := time.Now(), b.crowd.Changes.Load()
	err = do()
	after, errAfter := lab.ProcessorTime(pid.Number)
	seconds := time.Since(began).Seconds()
	s := sample{(after - before).Seconds() / seconds, float64(b.crowd.Changes.Load()-changes) / seconds}
	return s, errors.Join(err, errBefore, errAfter)
}

// runChromium sets the figures of r that page.js measures: of some rounds of first paints and searches, and of a page
// that stays open.
func (b *bench) runChromium(ctx context.Context, rounds int, open time.Duration, r *result) error {
	searches := map[string]string{} // the node that each text finds
	for round := range rounds {
		node := round * b.nodes / rounds &^ 1 // only nodes with an odd index fail, and report no parts
		searches[serialOf(node)] = fmt.Sprintf("c%04d", node)
	}
	encoded, err := json.Marshal(searches)
	if err != nil {
		return err
	}
	return b.runScript(ctx, "page.js", r,
		fmt.Sprint("ROUNDS=", rounds), "SEARCHES="+string(encoded), fmt.Sprint("SECONDS_OPEN=", open.Seconds()))
}

// runScript runs a script on the viewer's host with a link that logs it in, and decodes the figures that it writes.
func (b *bench) runScript(ctx context.Context, name string, into any, env ...string) error {
	link, err := b.controller.Run(ctx, "dashboard")
	if err != nil {
		return err
	}
	figures := filepath.Join(b.dir, "figures.json")
	env = append(env, "LINK="+strings.TrimSpace(link), "INTERFACE="+lab.Port, "FIGURES="+figures)
	script := lab.RepositoryPath("test/bench/dashboard/" + name)
	if err := b.browser.Run(ctx, b.viewer.Namespace, env, os.Stderr, script); err != nil {
		return err
	}
	text, err := os.ReadFile(figures)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// poll returns the bytes that one list of all nodes takes on an open connection.
func (b *bench) poll(ctx context.Context, s session) (int64, error) {
	before, err := b.viewer.Link.Traffic()
	if err != nil {
		return 0, err
	}
	body, err := s.request(ctx, http.MethodGet, "/v1/nodes", nil)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	if _, err := io.Copy(io.Discard, body); err != nil {
		return 0, err
	}
	after, err := b.viewer.Link.Traffic()
	return after.In + after.Out - before.In - before.Out, err
}

// watch returns the load during one window in which each session reads the page's stream. To the controller that is an
// open page. Ten real ones would compete with it and with the nodes for the processors.
func (b *bench) watch(ctx context.Context, sessions []session) (sample, error) {
	ctx, cancel := context.WithCancel(ctx)
	readers, reading := errgroup.WithContext(ctx)
	defer func() {
		cancel()
		_ = readers.Wait() // an error before the window's end has ended the sleep below
	}()
	for _, s := range sessions {
		body, err := s.request(reading, http.MethodGet, "/v1/overview", nil)
		if err != nil {
			return sample{}, err
		}
		lines := bufio.NewReader(body)
		_, err = lines.ReadBytes('\n') // the whole cluster, which a page gets once
		readers.Go(func() error {
			defer body.Close()
			if err == nil {
				_, err = io.Copy(io.Discard, lines)
			}
			return errors.Join(errors.New("the stream of a page has ended"), err)
		})
	}
	return b.sample(func() error { return retry.Sleep(reading, b.window) })
}

// A session is a browser that has logged in, with a connection of its own.
type session struct {
	transport  *http.Transport
	url, token string
}

func (b *bench) logIn(ctx context.Context) (s session, err error) {
	link, err := b.controller.Run(ctx, "dashboard")
	if err != nil {
		return s, err
	}
	url, ticket, _ := strings.Cut(strings.TrimSpace(link), "/#/login/")
	s = session{url: url, transport: &http.Transport{
		DialContext:       b.viewer.Dial,
		ForceAttemptHTTP2: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // like a user who accepts the warning
	}}
	request, err := json.Marshal(api.LoginRequest{Ticket: ticket})
	if err != nil {
		return s, err
	}
	body, err := s.request(ctx, http.MethodPost, "/v1/session", request)
	if err != nil {
		return s, err
	}
	defer body.Close()
	var login api.Login
	err = json.NewDecoder(body).Decode(&login)
	s.token = login.Token
	return s, err
}

// request returns the body of a successful response. The caller closes it.
func (s session) request(ctx context.Context, method, path string, body []byte) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+s.token)
	request.Header.Set("Content-Type", "application/json")
	response, err := s.transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	if response.StatusCode != http.StatusOK {
		return nil, errors.Join(fmt.Errorf("%s %s: %s", method, path, response.Status), response.Body.Close())
	}
	return response.Body, nil
}
