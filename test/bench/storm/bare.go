package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/test/lab"
)

const (
	barePort     = 8443
	bareHost     = 10  // the number of the clients' host in the lab's network
	bareParallel = 128 // clients of each server at a time, which is as many as a controller admits by default
)

// serveBare answers every HTTPS request with size bytes from memory, until ctx ends. It uses net/http's defaults.
func serveBare(ctx context.Context, size int) error {
	certificate, key, err := identity.NewAuthority("bare", time.Now()) // it is self-signed, of the controllers' kind
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return err
	}
	body := make([]byte, size)
	for i := range body {
		body[i] = byte(i) // pages that were never written would all be the same one
	}
	server := &http.Server{
		Addr:      fmt.Sprint(":", barePort),
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{pair}},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(size))
			_, _ = w.Write(body) // the client reports a failure
		}),
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	return server.ListenAndServeTLS("", "")
}

// measureBare runs a bare server on the host of each controller, and returns their CPU time for sending size bytes to
// each of a number of clients. Each client makes one connection and one request.
func measureBare(ctx context.Context, cluster *lab.Cluster, dir string, clients, size int) (time.Duration, error) {
	log.Printf("bare HTTPS servers send %d bytes to each of %d clients", size, clients)
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	from, err := cluster.Controllers[0].Host.Network.AddHost(bareHost)
	if err != nil {
		return 0, err
	}
	transport := &http.Transport{
		DialContext:       from.Dial,
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // the servers are this program's own
	}
	var urls []string
	var servers []*lab.Process
	for _, c := range cluster.Controllers {
		command := c.Host.Command(self, "-bare", strconv.Itoa(size))
		server, err := lab.StartProcess("bare server", filepath.Join(dir, c.Host.ID+"-bare.log"), command)
		if err != nil {
			return 0, err
		}
		defer server.Kill()
		url := "https://" + netip.AddrPortFrom(c.Host.Address, barePort).String()
		if err := lab.PollProgress(ctx, 100*time.Millisecond, func(ctx context.Context) (bool, int, string) {
			err := fetchBare(ctx, transport, url)
			return err == nil, 0, fmt.Sprintf("the bare server on %s does not answer: %v", c.Host.ID, err)
		}); err != nil {
			return 0, err
		}
		urls, servers = append(urls, url), append(servers, server)
	}
	before, err := processorTimeOf(servers)
	if err != nil {
		return 0, err
	}
	fetching, ctx := errgroup.WithContext(ctx)
	fetching.SetLimit(bareParallel * len(urls))
	for i := range clients {
		fetching.Go(func() error { return fetchBare(ctx, transport, urls[i%len(urls)]) })
	}
	if err := fetching.Wait(); err != nil {
		return 0, fmt.Errorf("fetch from a bare server: %w", err)
	}
	after, err := processorTimeOf(servers)
	return after - before, err
}

func fetchBare(ctx context.Context, transport http.RoundTripper, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func processorTimeOf(processes []*lab.Process) (sum time.Duration, err error) {
	for _, p := range processes {
		pid, err := p.PID()
		if err != nil {
			return 0, err
		}
		used, err := lab.ProcessorTime(pid.Number)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}
