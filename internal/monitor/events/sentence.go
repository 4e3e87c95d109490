package events

// This file words events for people. The sentence of an event is derived from what was recorded, and is never stored,
// so the events of earlier releases have one too, and scripts still find the text that they know.

import (
	"cmp"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// WithSentences returns copies of events that have their Sentence.
func WithSentences(events []Event) []Event {
	worded := make([]Event, len(events))
	for i, e := range events {
		e.Sentence = Describe(e)
		worded[i] = e
	}
	return worded
}

// Describe returns an event as a sentence, such as "operator/mia powered off 4 nodes." An event that this release does
// not know keeps its text.
func Describe(e Event) string {
	sentence, ok := describeAction(e)
	if !ok {
		sentence, ok = describeFact(e)
	}
	if !ok {
		sentence = capitalized(e.Text)
	}
	if strings.HasSuffix(sentence, ".") || strings.HasSuffix(sentence, "?") {
		return sentence
	}
	return sentence + "."
}

// fill returns a pattern with the user of e in place of WHO, and its nodes in place of NODES.
func fill(pattern string, e Event) string {
	nodes := string(e.Nodes)
	if e.NodeCount != 1 {
		nodes = phrase.Count(e.NodeCount, "node")
	}
	return strings.NewReplacer("WHO", cmp.Or(e.Who(), "Samara"), "NODES", nodes).Replace(pattern)
}

func capitalized(text string) string {
	first, size := utf8.DecodeRuneInString(text)
	if size == 0 {
		return "Something happened"
	}
	return string(unicode.ToUpper(first)) + text[size:]
}

// An action is something that a user or an operation does to nodes: see Log.Act.
type action struct {
	kind       Kind
	text       string // the start of Event.Text
	verb, past string
}

func actions() []action {
	return []action{
		{KindPower, "power on", "power on NODES", "powered on NODES"},
		{KindPower, "power off", "power off NODES", "powered off NODES"},
		{KindPower, "power soft", "shut down NODES", "shut down NODES"},
		{KindPower, "power cycle", "power-cycle NODES", "power-cycled NODES"},
		{KindPower, "power reset", "reset NODES", "reset NODES"},
		{KindPower, "lamp on", "switch on the lamp of NODES", "switched on the lamp of NODES"},
		{KindPower, "lamp off", "switch off the lamp of NODES", "switched off the lamp of NODES"},
		{KindReboot, "reboot", "reboot NODES", "rebooted NODES"},
		{KindReboot, "drain and reboot", "drain and reboot NODES", "drained and rebooted NODES"},
		{KindReboot, "update firmware and reboot", "update the firmware of NODES", "updated the firmware of NODES"},
		{KindRefresh, "refresh", "refresh the files of NODES", "refreshed the files of NODES"},
		{KindBackup, "backup", "take a backup", "took a backup"},
		{KindHardware, "write BIOS settings", "write BIOS settings to NODES", "wrote BIOS settings to NODES"},
	}
}

// describeAction words an event of an action, whose text is "ACTION[ by OPERATION][ OUTCOME][: DETAIL]".
func describeAction(e Event) (sentence string, ok bool) {
	for _, a := range actions() {
		detail, found := strings.CutPrefix(e.Text, a.text)
		if a.kind != e.Kind || !found {
			continue
		}
		actor := "WHO"
		if operation := strings.Replace(e.Subject, "/", " ", 1); operation != "" {
			actor, detail = capitalized(operation)+" of WHO", strings.TrimPrefix(detail, " by "+operation)
		}
		if e.Outcome != "" {
			detail = strings.TrimPrefix(detail, " "+string(e.Outcome))
		}
		var predicate string
		switch {
		case e.Outcome == Requested:
			predicate = "asked to " + a.verb
		case e.Outcome == Done:
			predicate = a.past
		case e.Outcome == Failed:
			predicate = "could not " + a.verb
		case e.Outcome == Interrupted:
			predicate = "was interrupted while trying to " + a.verb
		case detail != "":
			predicate = "got a warning while trying to " + a.verb
		default:
			predicate = "began to " + a.verb
		}
		return fill(actor+" "+predicate, e) + detail, true
	}
	return "", false
}

// A wording replaces the beginning of the text of one kind of event.
type wording struct {
	kind          Kind
	text, pattern string
}

// wordings returns the wordings of the events that are no actions. The first one that fits an event applies.
func wordings(e Event) []wording {
	message := "message for " + strings.TrimPrefix(e.Subject, "webhook/")
	wipe := "NODES erased its disks"
	if e.Outcome == Failed {
		wipe = "NODES could not erase all its disks"
	}
	return []wording{
		{KindReboot, "booted after", "NODES booted after"},
		{KindConsole, "console opened", "WHO opened the console of NODES"},
		{KindConsole, "console taken over", "WHO took over the console of NODES"},
		{KindSession, "dashboard login", "WHO logged in to the dashboard"},
		{KindSession, "dashboard logout", "WHO logged out of the dashboard"},
		{KindSession, "command line login", "WHO logged in on the command line"},
		{KindSession, "command line logout", "WHO logged out on the command line"},
		{KindSSH, "ssh command", "WHO ran a command by SSH on NODES"},
		{KindSSH, "ssh login", "WHO logged in by SSH to NODES"},
		{KindDenied, "", "The request "},
		{KindWipe, "wipe", wipe},
		{KindRepair, "", "The operation "},
		{KindNode, "booting", "NODES began to boot"},
		{KindNode, "ready", "NODES became ready"},
		{KindNode, "silent", "NODES went silent"},
		{KindNode, "off", "NODES went down after an order to power off"},
		{KindNode, "rebooting", "NODES went down for a reboot"},
		{KindNode, "panic", "NODES stopped with a kernel panic"},
		{KindNode, "dead", "NODES stopped unexpectedly"},
		{KindNode, "no controller", "No controller"},
		{KindProblem, "", "The problem "},
		{KindHardware, "", "On NODES, "},
		{KindNotification, message, "A " + message + " was"},
	}
}

func describeFact(e Event) (sentence string, ok bool) {
	if e.Kind == KindChange {
		return describeChange(e), true
	}
	for _, w := range wordings(e) {
		if rest, found := strings.CutPrefix(e.Text, w.text); found && w.kind == e.Kind {
			return fill(w.pattern, e) + rest, true
		}
	}
	return "", false
}

// severalObjects matches a kind of object before a list of names, as in "added node n[1-4]".
var severalObjects = regexp.MustCompile(`^(\w+ (?:node|profile|network|overlay)) (\S*[\[,])`)

// describeChange puts each part of the text of a change, such as "add node n1", into the past tense.
func describeChange(e Event) string {
	if e.Text == "" {
		return fill("WHO made a change", e)
	}
	parts := strings.Split(e.Text, "; ")
	for i, part := range parts {
		parts[i] = severalObjects.ReplaceAllString(pastTense(part), "${1}s $2")
	}
	last := len(parts) - 1
	if last > 0 {
		parts[last] = "and " + parts[last]
	}
	return fill("WHO ", e) + strings.Join(parts, ", ")
}

func pastTense(command string) string {
	for _, irregular := range [][2]string{
		{"add token", "added a join token"},
		{"set format", "set the format to"},
		{"set overlay version", "set the overlay version to"},
		{"set cluster", "changed the cluster"},
		{"set ", "changed "},
		{"roll back ", "rolled back "},
		{"hold ", "held "},
		{"unhold ", "ended the hold of "},
		{"forget ", "forgot the previous content of "},
		{"discover ", "allowed the discovery of "},
		{"end discovery ", "ended the discovery of "},
		{"end prefetch ", "ended the prefetch of "},
		{"unsilence ", "ended the silence of "},
		{"order wipe ", "ordered a wipe "},
		{"cancel wipe ", "canceled the wipe "},
		{"finish wipe ", "finished the wipe "},
		{"fail wipe ", "recorded a failed wipe "},
	} {
		if rest, found := strings.CutPrefix(command, irregular[0]); found {
			return irregular[1] + rest
		}
	}
	verb, object, _ := strings.Cut(command, " ")
	return strings.TrimSpace(strings.TrimSuffix(verb, "e") + "ed " + object)
}
