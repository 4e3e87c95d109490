// Package doctor checks whether this machine can boot nodes. It needs no running controller, and changes nothing on the
// machine. A rule that controllers apply too stays in their package, and is called from here.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Head describes the controller that runs on this machine, or is to run there.
type Head struct {
	Dir       string           // of its state; it need not exist
	Self      fleet.Controller // before init without an ID, and perhaps without an address
	PID       int              // of the controller, if it runs and answers; otherwise 0
	HasAgents bool             // this program contains the nodes' agent

	// From the flags of samara serve:
	LoaderDir  string
	Interfaces []string
	Dashboard  netip.AddrPort // port 0 if it is off; no address for the controller's own
	Metrics    netip.AddrPort

	Cluster      *Cluster // nil before init, and if it cannot be read
	ClusterError error    // why it cannot be read

	ProbeDHCP bool // look for other DHCP servers
}

// cluster returns h.Cluster, or an empty cluster if it is not known.
func (h Head) cluster() *Cluster { return cmp.Or(h.Cluster, &Cluster{}) }

// The values of Head.ClusterError that keep nodes from booting.
var (
	ErrNoAnswer = errors.New("the controller does not answer")
	ErrLostLog  = errors.New("the controller has lost its log")
)

// A Cluster is what the checks need of a cluster's configuration.
type Cluster struct {
	Name          string
	Created       time.Time // of its certificate authority
	Controllers   []fleet.Controller
	Format        int // of the log, that all controllers are known to understand
	Networks      []fleet.Network
	NodeAddresses []netip.Addr
	Versions      []fleet.ImageVersion // of all images
	LacksQuorum   bool                 // it is known only of a controller that runs
	ServesDNS     bool
	ServesTime    bool
}

// A Report has one finding or more for each check.
type Report struct {
	Result   Result    `json:"result"` // the worst of all findings
	Findings []Finding `json:"findings"`
}

// A Finding is one result of a check.
type Finding struct {
	Check   string `json:"check"` // a stable name, such as "ports"
	Result  Result `json:"result"`
	What    string `json:"what"`
	Fix     string `json:"fix,omitempty"`     // what to do; empty only if the result is OK
	Command string `json:"command,omitempty"` // a line for root's shell that does it, if there is one
}

// A Result is the verdict of a check.
type Result string

// The results, from the best to the worst.
const (
	OK        Result = "ok"
	Warning   Result = "warning"   // nodes boot, but something else will not work
	Unchecked Result = "unchecked" // nothing is known
	Problem   Result = "problem"   // the controller does not start, or nodes do not boot
)

// Count returns how many findings have a result.
func (r Report) Count(result Result) (n int) {
	for _, f := range r.Findings {
		if f.Result == result {
			n++
		}
	}
	return n
}

// Check runs all checks. It takes a few seconds if a firewall drops packets, if an IPv6 router does not answer, or
// with h.ProbeDHCP.
func Check(ctx context.Context, h Head) Report {
	var r Report
	add := func(check string, findings ...Finding) {
		for _, f := range findings {
			f.Check = check
			r.Findings = append(r.Findings, f)
		}
	}
	links, addresses := findLinks(h)
	add("controller", checkController(h))
	add("address", addresses...)
	add("ports", checkPorts(ctx, h, links)...)
	add("firewall", checkFirewall(ctx, h, links)...)
	add("router", checkRouters(links)...)
	add("selinux", checkSELinux("/", h.Dir))
	add("clock", checkClock(ctx, h)...)
	add("programs", checkPrograms(ctx, h)...)
	add("loaders", checkLoaders(h))
	add("disk", checkDisk(h))
	add("neighbours", checkNeighbours(h, links)...)
	if h.ProbeDHCP {
		add("dhcp", checkDHCP(ctx, h, links)...)
	}
	for _, result := range []Result{OK, Warning, Unchecked, Problem} {
		if r.Count(result) > 0 {
			r.Result = result
		}
	}
	return r
}

func checkController(h Head) Finding {
	switch {
	case errors.Is(h.ClusterError, ErrNoAnswer):
		f := Finding{
			Result: Problem,
			What:   fmt.Sprintf("the controller (process %d) does not answer within --timeout", h.PID),
			Fix:    "read its log with journalctl -u samara, and restart it",
		}
		if strings.Contains(readProcess(h.PID, "status"), "\nState:\tT") {
			f.Fix, f.Command = "a signal has stopped it; let it continue", fmt.Sprint("kill -CONT ", h.PID)
		}
		return f
	case errors.Is(h.ClusterError, ErrLostLog):
		return Finding{
			Result: Problem,
			What:   fmt.Sprintf("%s has lost the cluster's state: %s/raft is missing or empty", h.Self.ID, h.Dir),
			Fix: "if other controllers have the state, start them and then this one; otherwise move " + h.Dir +
				" away, and restore a backup",
		}
	case h.ClusterError != nil:
		return unchecked("the cluster's configuration cannot be read, so the defaults are checked", h.ClusterError)
	case h.Cluster == nil:
		return passed("%s has no cluster yet, so the defaults are checked", h.Dir)
	case h.PID == 0:
		return passed("%s of cluster %s is not running", h.Self.ID, h.Cluster.Name)
	case h.Cluster.LacksQuorum:
		return Finding{
			Result: Warning,
			What:   fmt.Sprintf("%s is running, but without a quorum, so nothing in the cluster can be changed", h.Self.ID),
			Fix:    "start the other controllers, and check that they reach this one",
		}
	}
	return passed("%s of cluster %s is running", h.Self.ID, h.Cluster.Name)
}

func passed(format string, args ...any) Finding {
	return Finding{Result: OK, What: fmt.Sprintf(format, args...)}
}

// unchecked returns the finding of a check that an error has stopped.
func unchecked(what string, err error) Finding {
	f := Finding{Result: Unchecked, What: what + ": " + err.Error(), Fix: "correct that error, or check this by hand"}
	if errors.Is(err, fs.ErrPermission) {
		f.Fix = "run this command as root, and outside any container"
	}
	return f
}

// orPassed returns the findings of a check, or that it has passed if there are none.
func orPassed(findings []Finding, format string, args ...any) []Finding {
	if len(findings) == 0 {
		return []Finding{passed(format, args...)}
	}
	return findings
}

// shellLine returns the line for a shell that runs a command.
func shellLine(command ...string) string {
	var words []string
	for _, word := range command {
		words = append(words, phrase.ShellWord(word))
	}
	return strings.Join(words, " ")
}

// findProgram returns the path of a program, or "". It also looks where the PATH of users other than root does not.
func findProgram(name string) string {
	for _, candidate := range []string{name, "/usr/sbin/" + name, "/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	return ""
}

// programTimeout bounds one run of a program. firewall-cmd waits that long for a daemon that hangs.
const programTimeout = 30 * time.Second

// runProgram runs a command with some input, and returns its output.
func runProgram(ctx context.Context, input string, command ...string) (string, error) {
	path := findProgram(command[0])
	if path == "" {
		return "", fmt.Errorf("%s is not installed", command[0])
	}
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	c := exec.CommandContext(ctx, path, command[1:]...)
	var stderr strings.Builder
	c.Stdin, c.Stderr = strings.NewReader(input), &stderr
	c.Env = slices.Concat(os.Environ(), []string{"LC_ALL=C"})
	out, err := c.Output()
	if err != nil {
		reason, _, _ := strings.Cut(strings.TrimSpace(stderr.String()), "\n")
		return "", fmt.Errorf("%s: %s (%w)", command[0], reason, err)
	}
	return strings.TrimSpace(string(out)) + "\n", nil
}
