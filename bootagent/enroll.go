package bootagent

import (
	"context"
	"crypto"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

// maxRejections is the number of times that controllers may reject an enrollment before the machine reboots to get another script.
const maxRejections = 3

// An enrollment is saved for the next agent of this boot, in case this one dies before the root is switched.
type enrollment struct {
	BootID   string               `json:"boot_id"`
	Key      []byte               `json:"key"` // PEM
	Response fleet.EnrollResponse `json:"response,omitzero"`
}

// enroll gets the node's certificate and manifest.
func (a *agent) enroll(ctx context.Context) (string, error) {
	if err := a.makeDir(); err != nil {
		return "", err
	}
	e, err := a.loadEnrollment()
	if err != nil {
		return "", err
	}
	key, err := identity.ParseKey(e.Key)
	if err != nil {
		return "", err
	}
	if e.Response.Certificate == nil {
		if e.Response, err = a.requestEnrollment(ctx, e.BootID, key); err != nil {
			return "", a.countRejection(err)
		}
		e.Response = a.askForReleases(ctx, e, key)
		if now := e.Response.Manifest.Time; !now.IsZero() {
			a.session.clock.setTime(now) // not for a saved answer, whose time has passed
		}
	}
	if err := a.applyEnrollment(key, e.Response); err != nil {
		return "", err
	}
	if err := a.saveEnrollment(e); err != nil {
		return "", err
	}
	close(a.enrolled)
	m := a.manifest
	return fmt.Sprintf("node %s boots %s version %d (boot %s)", m.Node, m.Image, m.Version, m.BootID), nil
}

// askForReleases returns the response of e, or that of another controller if it comes from one of 0.4.0. Such a
// controller cannot say which data the wipe settings may erase, and the agent is as new as at least one of the others.
func (a *agent) askForReleases(ctx context.Context, e enrollment, key crypto.Signer) fleet.EnrollResponse {
	if m := e.Response.Manifest; m.Released != nil || !diskplan.Erases(m.Disks) || a.newRoot == host.NextRoot {
		return e.Response
	}
	all := a.session.client.Addresses()
	defer a.session.client.SetAddresses(all)
	for _, address := range all {
		a.session.client.SetAddresses([]string{address})
		limited, cancel := context.WithTimeout(ctx, otherEnrollTimeout)
		r, err := a.requestEnrollment(limited, e.BootID, key)
		cancel()
		if err == nil && r.Manifest.Released != nil {
			return r
		}
	}
	return e.Response
}

// otherEnrollTimeout is how long askForReleases waits for each controller.
const otherEnrollTimeout = 10 * time.Second

// requestEnrollment asks the controllers for a certificate and a manifest, from a port and an address that prove that root of this
// machine asks. They want to have seen the DHCP request that gave it the address: if none has, it is repeated.
func (a *agent) requestEnrollment(ctx context.Context, bootID string, key crypto.Signer) (response fleet.EnrollResponse, err error) {
	csr, err := identity.NewRequest(key)
	if err != nil {
		return response, err
	}
	request := fleet.EnrollRequest{MAC: a.iface.MAC, BootID: bootID, Image: a.cmdline.Image, Asset: chassisAsset(), CSR: csr}
	request.Attests, request.Encrypts, request.Releases = true, true, true
	if a.machine.owned {
		release, line := sysfs.Text("/proc/sys/kernel/osrelease"), sysfs.Text("/proc/cmdline")
		request.Kernel = &fleet.RunningKernel{Release: release, Args: nodeArgs(line)}
	}
	if previous := a.previous; previous != nil { // the image has configured the network, and DHCP may not work on it
		defer previous.Close()
		a.previous = nil
		err = call(ctx, previous, fleet.AgentReenrollPath, request, &response)
		return response, err
	}
	config := a.session.clientConfig(a.session.client.Addresses())
	for repeated := false; ; repeated = true {
		config.Dial = a.session.dialer(a.iface.Lease.Prefix.Addr())
		c := client.New(config)
		request.MAC = a.iface.MAC
		err = call(ctx, c, fleet.AgentEnrollPath, request, &response)
		if err == nil && response.Attest {
			response, err = a.attest(ctx, c, request)
		}
		c.Close()
		if repeated || !errors.Is(err, fleet.ErrNoLease) {
			return response, err
		}
		lease, cancel := context.WithTimeout(ctx, callTimeout)
		_, err = a.network(lease)
		cancel()
		if err != nil {
			return response, err
		}
	}
}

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
	if !a.machine.owned {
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

// chassisAsset returns the asset tag that the firmware has (SMBIOS, type 3), or "".
func chassisAsset() string {
	tag, err := readLimited("/sys/class/dmi/id/chassis_asset_tag", 256)
	if err != nil {
		return "" // such as on machines without SMBIOS
	}
	return strings.TrimSpace(string(tag))
}

// countRejection makes err permanent once controllers have rejected the enrollment too often.
func (a *agent) countRejection(err error) error {
	var sent *fleet.Error // by a controller: an error of the agent's own, such as an untrusted controller, is no rejection
	if !errors.As(err, &sent) || !errors.Is(sent, fleet.ErrStaleBoot) && !errors.Is(sent, fleet.ErrForbidden) && !errors.Is(sent, fleet.ErrNotTrusted) {
		return err
	}
	if a.rejections++; a.rejections < maxRejections {
		return err
	}
	return step.PermanentError{Err: err}
}

// applyEnrollment checks and applies certificate and manifest, and sets a clock that is wrong.
func (a *agent) applyEnrollment(key crypto.Signer, response fleet.EnrollResponse) error {
	m := response.Manifest
	if err := checkManifest(m); err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	if now := a.session.clock.now(); a.machine.owned && clockIsWrong(time.Now(), now) {
		a.log.Warn(fmt.Sprintf("this machine's clock is wrong, changing it from %s to %s", time.Now().UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339)))
		if err := setSystemClock(now); err != nil {
			a.log.Warn("cannot set the clock", "err", err) // certificates do not depend on it
		}
	}
	if err := a.session.setCertificate(response.Certificate, key); err != nil {
		return err
	}
	a.session.key, a.manifest = key, m
	a.drain.withdrawn.Store(m.Withdrawal != nil)
	a.image.setControllers(m.Controllers)
	a.admission.allowlist.Store(&m.Allowlist)
	a.seeding.set(m.Seeding, m.SeedAfterBoot)
	a.health.setPolicy(m.Health)
	a.hwFaults.watch.SetOrder(m.Faults)
	if leased := a.iface.Lease.Prefix.Addr(); leased.IsValid() && leased != m.Address.Addr() {
		a.log.Warn(fmt.Sprintf("the DHCP server assigned %s, but the node is configured with %s; using the former", leased, m.Address.Addr()))
	}
	return nil
}

// checkManifest checks what the next steps rely on.
func checkManifest(m fleet.Manifest) error {
	info, err := seeder.ParseInfo(m.Torrent)
	switch {
	case err != nil:
		return err
	case m.Root.IsZero() || info.Digest != m.Root.Digest || info.Size != m.Root.Size:
		return errors.New("its torrent is of another blob than its image")
	case m.BootID == "" || m.ClusterID == "":
		return errors.New("no boot id or no cluster id")
	case !m.Address.Addr().IsValid():
		return errors.New("no address")
	case m.SwarmPort == 0:
		return errors.New("no port for the swarm")
	}
	return fleet.CheckName("node", m.Node)
}

// makeDir makes the agent's directory. It keeps one that an earlier agent left, with the enrollment.
func (a *agent) makeDir() error {
	if !a.machine.owned {
		return os.MkdirAll(a.dir, 0o700)
	}
	mounted, err := download.IsMounted(a.dir)
	if err != nil || mounted {
		return err
	}
	return download.Mount(a.dir, 0) // until the image's size is known
}

// enrollmentFile returns the name of the saved enrollment.
func (a *agent) enrollmentFile() string { return filepath.Join(a.dir, "enrolled") }

// loadEnrollment returns the enrollment that an earlier agent of this boot saved, or a new one with a new key.
func (a *agent) loadEnrollment() (e enrollment, err error) {
	text, err := readLimited(a.enrollmentFile(), 2*fleet.MaxAgentResponse)
	switch {
	case err == nil && a.machine.owned && json.Unmarshal(text, &e) == nil:
		return e, nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return e, err
	}
	e = enrollment{BootID: identity.NewID()}
	if _, e.Key, err = identity.NewKey(); err != nil {
		return e, err
	}
	return e, a.saveEnrollment(e)
}

func (a *agent) saveEnrollment(e enrollment) error {
	if err := saveJSON(a.enrollmentFile(), e); err != nil {
		return fmt.Errorf("save the enrollment: %w", err)
	}
	return nil
}

// saveJSON replaces a file atomically. It does not sync, since the agent's directory is in RAM.
func saveJSON(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if err := os.WriteFile(name+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}
