package bootagent

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// attest enrolls with evidence from the machine's TPM. If there is none, it sends the reason: controllers decide
// whether the node boots without.
func (a *agent) attest(
	ctx context.Context, c *client.Client, r fleet.EnrollRequest,
) (response fleet.EnrollResponse, err error) {
	without := func(reason error) (fleet.EnrollResponse, error) {
		request := tpm.AttestedRequest{EnrollRequest: r, Evidence: tpm.Evidence{Failure: reason.Error()}}
		err := call(ctx, c, tpm.EnrollPath, request, &response)
		return response, err
	}
	if !a.ownsMachine {
		return without(errors.New("its agent runs as a peer, which has no TPM"))
	}
	device, err := tpm.Open("/")
	if err != nil {
		return without(err)
	}
	prover, err := tpm.Prepare(device)
	if err != nil {
		return without(err)
	}
	defer func() { _ = prover.Close() }() // the kernel removes the key in any case
	var challenge tpm.Challenge
	if err := call(ctx, c, tpm.ChallengePath, prover.Keys(), &challenge); errors.Is(err, fleet.ErrInvalid) {
		return without(err)
	} else if err != nil {
		return response, err
	}
	if err := prover.Answer(challenge); err != nil {
		return without(err)
	}
	err = call(ctx, c, tpm.EnrollPath, client.SessionBody(func(session *tls.ConnectionState) any {
		evidence := prover.Evidence(session)
		evidence.Voucher = voucherIn(sysfs.Text("/proc/cmdline"))
		return tpm.AttestedRequest{EnrollRequest: r, Evidence: evidence}
	}), &response)
	return response, err
}

// voucherIn returns the voucher that a kexec has put on a kernel's command line, or "".
func voucherIn(line string) string {
	for _, arg := range cmdline.Split(line) {
		if voucher, ok := strings.CutPrefix(arg, tpm.VoucherArgument); ok {
			return voucher
		}
	}
	return ""
}
