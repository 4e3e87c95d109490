package scheduler

// This file reads what Slurm prints, and decides how a node is drained and returned. Its rules follow update_node and
// validate_node_specs in Slurm's src/slurmctld/node_mgr.c, and _do_power_work in power_save.c.

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	ownPrefix = "samara: "
	appended  = " : " // Slurm appends what happens to a node to its reason, as in "fan : Not responding"

	// Slurm may keep the reason of a node that is returned, even when it later drains the node itself, as after a
	// failed prolog. That drain must not look like Samara's.
	returnedReason = "returned by samara"
)

// The reasons for which a node cannot be drained or returned until a person helps.
var (
	errUnknownNode = errors.New("not known to Slurm; add the node to slurm.conf")
	errInvalid     = errors.New("invalid in Slurm; correct the tag slurm or the hardware, and restart slurmd")
)

var (
	reasonStamp  = regexp.MustCompile(` \[[^\[]*@\d+\]$`)          // who set a reason, and when
	hostlistItem = regexp.MustCompile(`(?:[^,\[\s]|\[[^\]]*\]?)+`) // n[1,3] and m7 in n[1,3],m7
	hostlistSet  = regexp.MustCompile(`\[.*?(\]|$)`)
)

// A slurmNode is a node as scontrol shows it.
type slurmNode struct {
	name, host, address string // NodeName, NodeHostName and NodeAddr

	state   []string // the base state and its flags, such as DOWN and DRAIN
	next    string   // the state after a requested reboot, if the request names one or is ASAP
	reason  string   // without user and time
	started string   // when slurmd started; empty while none is registered
}

// A slurmUpdate holds the arguments of scontrol update. The zero value leaves a node alone.
type slurmUpdate struct{ state, reason string }

// parseNodes parses the output of scontrol show nodes. Its result is by NodeName.
func parseNodes(out string) (map[string]slurmNode, error) {
	nodes := map[string]slurmNode{}
	records := strings.Split("\n"+out, "\nNodeName=")[1:]
	if len(records) == 0 && !strings.Contains(out, "No nodes in the system") {
		return nil, fmt.Errorf("scontrol show nodes printed no nodes but %.80q; check that it is Slurm's", out)
	}
	for _, record := range records {
		n := parseNode(record)
		if len(n.state) == 0 {
			return nil, fmt.Errorf("scontrol show nodes printed no state for %.80q; check that it is Slurm's", n.name)
		}
		nodes[n.name] = n
	}
	return nodes, nil
}

func parseNode(record string) slurmNode {
	n := slurmNode{name: firstWord(record)}
	for line := range strings.SplitSeq(record, "\n") {
		if more, ok := strings.CutPrefix(line, "          "); ok && n.reason != "" {
			n.reason += "\n" + more
			continue
		}
		switch key, value, _ := strings.Cut(strings.TrimLeft(line, " "), "="); key {
		case "NodeAddr":
			_, host, _ := strings.Cut(value, "NodeHostName=")
			n.address, n.host = firstWord(value), firstWord(host)
		case "State":
			n.state = parseState(firstWord(value))
		case "NextState":
			n.next = firstWord(value)
		case "BootTime":
			_, started, _ := strings.Cut(value, "SlurmdStartTime=")
			n.started = strings.TrimPrefix(firstWord(started), "None")
		case "Reason":
			n.reason = reasonStamp.ReplaceAllString(value, "")
		case "Comment", "Extra": // free text, which follows all that is needed
			return n
		}
	}
	return n
}

// parseState returns the words of a state. Slurm 20.11 writes some flags as signs, as in DOWN*+DRAIN.
func parseState(state string) []string {
	state = strings.ReplaceAll(state, "*", "+NOT_RESPONDING")
	state = strings.ReplaceAll(state, "#", "+POWERING_UP")
	state = strings.ReplaceAll(state, "@", "+REBOOT")
	return strings.FieldsFunc(state, func(r rune) bool { return r == '+' || r == '$' })
}

// jobFormat has squeue print the nodes, id, state, end and user of each job. It leaves out the name: users choose that
// freely, and squeue prints its line breaks, so it could forge the lines of other jobs.
const jobFormat = "%N|%i|%T|%e|%u"

// parseJobs returns the jobs that squeue prints in jobFormat, by NodeName. A pending job has no nodes.
func parseJobs(out string) (map[string][]Job, error) {
	jobs := map[string][]Job{}
	for line := range strings.SplitSeq(out, "\n") {
		var fields [5]string
		copy(fields[:], strings.SplitN(line, "|", len(fields)))
		job := Job{ID: fields[1], State: strings.ToLower(fields[2]), Owner: fields[4]}
		// Without a time limit, the end is NONE. That of a suspended job moves once the job is resumed.
		end, err := strconv.ParseInt(fields[3], 10, 64)
		if err == nil && (job.State == jobRunning || job.State == "configuring") {
			job.Ends = time.Unix(end, 0).UTC()
		}
		for _, item := range hostlistItem.FindAllString(fields[0], -1) {
			names, err := expandNames(item)
			if err != nil {
				return nil, fmt.Errorf("squeue printed the nodes %.80q; check that it is Slurm's: %w", item, err)
			}
			for _, name := range names {
				jobs[name] = append(jobs[name], job)
			}
		}
	}
	return jobs, nil
}

func firstWord(s string) string {
	if end := strings.IndexAny(s, " \n"); end >= 0 {
		return s[:end]
	}
	return s
}

// encodeReason returns Samara's reason in Slurm. A text that could not be read back as it stands is quoted.
func encodeReason(text string) string {
	unprintable := func(r rune) bool { return !strconv.IsPrint(r) || r == '\uFFFD' }
	if strings.HasPrefix(text, `"`) || strings.Contains(text+" ", appended) || strings.ContainsFunc(text, unprintable) {
		text = strconv.Quote(text)
	}
	return ownPrefix + text
}

// decodeReason splits a reason into the text that was set and what Slurm has appended. It undoes encodeReason.
func decodeReason(reason string) (text, events string, own bool) {
	reason, own = strings.CutPrefix(reason, ownPrefix)
	if quoted, err := strconv.QuotedPrefix(reason); own && err == nil && quoted[0] == '"' {
		text, _ = strconv.Unquote(quoted) // QuotedPrefix has checked it
		return text, reason[len(quoted):], true
	}
	if own {
		text, events, _ = strings.Cut(reason, appended)
		return text, events, true
	}
	// Other people's reasons may contain the separator themselves.
	known := []string{"Not responding", "ResumeTimeout reached", "reboot issued", "reboot timed out", "reboot complete"}
	text = reason
	for _, event := range known {
		text, _, _ = strings.Cut(text, appended+event)
	}
	return text, reason[len(text):], false
}

// has reports whether the state has one of some words.
func (n slurmNode) has(words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(n.state, word) })
}

// down reports whether the node is DOWN for more than the time of a requested reboot.
func (n slurmNode) down() bool { return n.has("DOWN") && !n.has("REBOOT_ISSUED") }

// staysDown reports whether somebody has asked that the node be down after a reboot, with nextstate=DOWN.
func (n slurmNode) staysDown() bool {
	_, events, _ := decodeReason(n.reason)
	return strings.HasPrefix(n.next, "DOWN") || n.has("DOWN", "DRAIN") && strings.Contains(events, "reboot complete")
}

// own reports whether Samara has taken the node out of service. After a ResumeTimeout, it is DOWN without its DRAIN.
func (n slurmNode) own() bool {
	return strings.HasPrefix(n.reason, ownPrefix) && (n.has("DRAIN") || n.down()) && !n.staysDown()
}

// downBySlurm reports whether the node's reason is one that Slurm gives when it sets a node DOWN.
func (n slurmNode) downBySlurm() bool {
	text, events, _ := decodeReason(n.reason)
	slurms := []string{"Not responding", "Node unexpectedly rebooted", "ResumeTimeout reached", "reboot requested"}
	// Slurm appends "Not responding" only to a node that was not yet DOWN, so the text before it is left over.
	return slices.Contains(slurms, text) || text == returnedReason || events == appended+"Not responding"
}

func (n slurmNode) busy() bool { return n.has("ALLOCATED", "MIXED", "COMPLETING") }

// node returns what callers see. hasJob is whether squeue lists the node.
func (n slurmNode) node(hasJob bool) Node {
	asleep := n.has("POWERED_DOWN", "POWERING_DOWN", "POWER") // the last is POWERED_DOWN in 20.11
	node := Node{
		// Slurm ends a drain itself after a reboot with a next state, and when it carries out a requested POWER_DOWN.
		Drained: n.has("DRAIN", "FAIL") && n.next == "" && !n.has("POWER_DOWN"),
		Own:     n.own(),
		Busy:    hasJob || n.busy(),
		Lost:    n.has("NOT_RESPONDING") && !asleep && !n.has("POWERING_UP"),
		Asleep:  asleep,
		Waking:  n.busy() && n.has("POWERING_UP", "POWERED_DOWN", "POWER"),
		Daemon:  n.started,
	}
	if n.has("DRAIN", "FAIL", "DOWN") { // a node in service may still have its last reason
		node.Reason, _, _ = decodeReason(n.reason)
	}
	return node
}

// planDrain returns the update that drains the node.
func (n slurmNode) planDrain(reason string) slurmUpdate {
	switch current, _, _ := decodeReason(n.reason); {
	case n.has("DRAIN", "FAIL") && (!n.own() || current == reason):
		return slurmUpdate{}
	case n.staysDown(), n.down() && !n.own() && !n.downBySlurm():
		// With ReturnToService=2, DOWN alone ends when the node next answers. A drain needs a reason, so repeat theirs.
		return slurmUpdate{"drain", cmp.Or(n.reason, "down before Samara drained it")}
	}
	return slurmUpdate{"drain", encodeReason(reason)}
}

// planReturn returns the update that puts the node back into service. Only RESUME ends the state DOWN. But it also
// cancels a requested reboot, activates a FUTURE node, and lets a node be woken while it is still being switched off.
func (n slurmNode) planReturn() (slurmUpdate, error) {
	switch {
	case !n.own():
		return slurmUpdate{}, nil
	case n.has("INVALID_REG"): // Slurm would refuse the state, and still replace the reason
		return slurmUpdate{}, errInvalid
	case !n.down():
		return slurmUpdate{"undrain", returnedReason}, nil
	case n.has("POWERING_DOWN"):
		return slurmUpdate{}, nil
	}
	return slurmUpdate{"resume", returnedReason}, nil
}
