package lab

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
)

// StartDnsmasq starts a name server on the host that knows only what its flags say, and forwards nothing.
func (h *Host) StartDnsmasq(at netip.AddrPort, log string, flags ...string) (*Process, error) {
	return StartProcess("dnsmasq on "+h.ID, log, h.Command("dnsmasq", append([]string{
		"--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--log-facility=-", "--user=root", "--group=root",
		"--no-resolv", "--no-hosts", "--bind-interfaces",
		"--listen-address=" + at.Addr().String(), fmt.Sprint("--port=", at.Port()),
	}, flags...)...))
}

// Dig runs dig on the host against one server, and returns its output without blanks around it.
func (h *Host) Dig(ctx context.Context, server netip.AddrPort, args ...string) (string, error) {
	own := []string{"-r", "@" + server.Addr().String(), "-p", fmt.Sprint(server.Port())}
	out, err := h.Output(ctx, "dig", append(own, args...)...)
	return strings.TrimSpace(out), err
}
