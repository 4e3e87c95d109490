//go:build system

package netboot_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"
	wire "github.com/pin/tftp/v3"

	netlab "github.com/samara-hpc/samara/test/lab"
)

// boot is bootOnce that must succeed.
func (c *cluster) boot(h *netlab.Host) netlab.Enrollment {
	c.t.Helper()
	e, err := bootOnce(c.t.Context(), h)
	if err != nil {
		c.t.Fatal(err)
	}
	return e
}

// bootOnce goes through all exchanges of a node's boot, up to its manifest: those of a BIOS, of iPXE and of the agent.
func bootOnce(ctx context.Context, h *netlab.Host) (e netlab.Enrollment, err error) {
	fail := func(what string, err error) (netlab.Enrollment, error) {
		return e, fmt.Errorf("boot of %s: %s: %w", h.ID, what, err)
	}
	lease, err := h.RequestLease(ctx, dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000:UNDI:002001")),
		dhcpv4.WithOption(dhcpv4.OptClientArch(iana.INTEL_X86PC)))
	if err != nil {
		return fail("firmware", err)
	}
	if err := fetchByTFTP(h, lease.ServerIPAddr.String(), lease.BootFileName); err != nil {
		return fail("loader", err)
	}
	web := &http.Client{Transport: &http.Transport{DialContext: h.Dial}}
	defer web.CloseIdleConnections()
	get := func(url string) (string, error) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return "", err
		}
		answer, err := web.Do(r)
		if err != nil {
			return "", err
		}
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		if err == nil && answer.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", url, answer.Status)
		}
		return string(text), err
	}
	script, err := get(fmt.Sprintf("http://%s:%d/boot/%s", lease.ServerIPAddr, bootPort, h.MAC))
	if err != nil {
		return fail("script", err)
	}
	for _, name := range []string{"vmlinuz", "initrd.img"} {
		_, url, _ := strings.Cut(script, "--name "+name+" ")
		url, _, _ = strings.Cut(url, " ")
		if _, err := get(url); err != nil {
			return fail(name, err)
		}
	}
	if _, err := h.RequestLease(ctx); err != nil {
		return fail("agent", err)
	}
	if e, err = h.Enroll(ctx, script, h.MAC); err != nil {
		return fail("agent", err)
	}
	return e, nil
}

// fetchByTFTP fetches a file as a machine with a BIOS does.
func fetchByTFTP(h *netlab.Host, server, file string) error {
	client, err := wire.NewClient(server + ":69")
	if err != nil {
		return err
	}
	client.SetBlockSize(1468)
	client.SetRetries(1)
	var content io.WriterTo
	if err := h.Do(func() (err error) {
		content, err = client.Receive(file, "octet")
		return err
	}); err != nil {
		return err
	}
	_, err = content.WriteTo(io.Discard)
	return err
}
