package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

// A Problem needs the attention of an administrator.
type Problem = problem.Problem

// The query parameters of problems and silences.
var (
	codeParam     = textParameter("code", "only problems with this code, and all of them")
	subjectParam  = textParameter("subject", "only the silences of this subject, such as a controller")
	silencedParam = flagParameter("silenced", "the problems that silences hide, instead of the others")
)

var (
	listProblems = Endpoint[None, []Problem]{route: "GET /v1/problems", allow: viewers, scoped: true,
		query: []Parameter{codeParam, silencedParam},
		doc:   "The problems of the status, critical ones first."}
	ListSilences = Endpoint[None, []fleet.Silence]{route: "GET /v1/silences", allow: viewers, reads: consistentRead,
		doc: "The silences of problems that have not expired."}
	AddSilence = Endpoint[SilenceRequest, SilenceChange]{route: "POST /v1/silences", allow: operators, changes: true,
		doc: "Hide one kind of problem for a time."}
	endSilence = Endpoint[None, SilenceChange]{route: "DELETE /v1/silences/{code}", allow: operators, changes: true,
		query: []Parameter{selectParam, subjectParam},
		doc:   "End the silences of one kind of problem: for the selected nodes, or all."}
)

// A ProblemHandler serves problems and their silences.
type ProblemHandler struct {
	Changer *Changer
	View    *monitor.View
}

// Routes implements Handler.
func (h ProblemHandler) Routes() []Route {
	return []Route{
		listProblems.Bind(h.listProblems),
		ListSilences.Bind(h.listSilences),
		AddSilence.Bind(h.addSilence),
		endSilence.Bind(h.endSilence),
	}
}

// A SilenceRequest hides one kind of problem.
type SilenceRequest struct {
	Code    string        `json:"code"`
	Subject string        `json:"subject,omitempty"` // as in a problem; default: any
	Select  string        `json:"select,omitempty"`  // nodes, as in package selection; default: every problem of the code
	For     time.Duration `json:"for_ns"`            // at most a year
	Reason  string        `json:"reason"`
}

const maxSilence = 366 * 24 * time.Hour

// A SilenceChange is the answer to a request that adds or ends silences.
type SilenceChange struct {
	Change
	Silence fleet.Silence `json:"silence"`           // an ending silence has only its code, subject and nodes
	Command string        `json:"command,omitempty"` // the same request as a shell command
}

// silenceCommand returns the command of a request that adds or ends silences.
func silenceCommand(verb, code, subject, selection string, flags ...string) string {
	args := []string{"problem", verb, code}
	if selection != "" {
		args = append(args, selection)
	}
	if subject != "" {
		args = append(args, "--subject", subject)
	}
	return phrase.Command(append(args, flags...)...)
}

func (h ProblemHandler) listProblems(ctx context.Context, r *Request, _ None) ([]Problem, error) {
	silenced, err := r.Flag(silencedParam)
	q := problem.Query{Silenced: silenced, Secrets: r.may(operators), Among: r.Limit.Set(r.State)}
	if err == nil && r.Has(codeParam) {
		q.Code, err = problem.ParseCode(r.Param(codeParam))
	}
	if err != nil {
		return nil, err
	}
	return r.withRights(h.View.Problems(ctx, r.State).Problems(q)), nil
}

// withRights sets Allowed in the remedies of some problems, and returns the problems.
func (r *Request) withRights(all []Problem) []Problem {
	for i, p := range all {
		all[i].Remedies = r.markAllowed(r.State, p.Remedies)
	}
	return all
}

// markAllowed returns a copy of remedies in which those that the caller may use are marked.
func (c caller) markAllowed(state fleet.State, remedies []problem.Remedy) []problem.Remedy {
	remedies = slices.Clone(remedies)
	for i, r := range remedies {
		a := access.Action{Role: r.Role, Scoped: !r.WholeCluster, Edits: r.Edits, Nodes: r.OtherNodes}
		_, err := access.Decide(state, c.accessUser(), a)
		remedies[i].Allowed = err == nil
	}
	return remedies
}

func (h ProblemHandler) listSilences(_ context.Context, r *Request, _ None) ([]fleet.Silence, error) {
	return append([]fleet.Silence{}, r.State.Silences(r.now())...), nil
}

func (h ProblemHandler) addSilence(ctx context.Context, r *Request, q SilenceRequest) (SilenceChange, error) {
	if q.For < time.Second || q.For > maxSilence {
		return SilenceChange{}, fmt.Errorf("%w duration %s of a silence: want a second to a year", fleet.ErrInvalid, q.For)
	}
	one, err := h.silenceOf(r, q.Code, q.Subject, q.Select, q.Select != "")
	if err != nil {
		return SilenceChange{}, err
	}
	one.Until, one.Reason, one.Author = r.now().Add(q.For).UTC(), q.Reason, r.Author
	c := fleet.SilenceProblem{Code: q.Code, Subject: q.Subject, Nodes: one.Nodes, Until: one.Until, Reason: q.Reason}
	done, err := h.Changer.Change(ctx, r, c)
	if err != nil {
		return SilenceChange{}, err
	}
	if !h.View.Problems(ctx, r.State).Hides(one) {
		done.Warnings = append(done.Warnings, "it hides nothing now: no problem has that code, subject and node")
	}
	duration := strings.Replace(q.For.String(), "h0m0s", "h", 1)
	command := silenceCommand("silence", q.Code, q.Subject, q.Select, "--for", duration, "--reason", q.Reason)
	return SilenceChange{done, one, command}, nil
}

func (h ProblemHandler) endSilence(ctx context.Context, r *Request, _ None) (SilenceChange, error) {
	one, err := h.silenceOf(r, r.PathValue("code"), r.Param(subjectParam), r.Param(selectParam), r.Has(selectParam))
	if err != nil {
		return SilenceChange{}, err
	}
	done, err := h.Changer.Change(ctx, r, fleet.UnsilenceProblem{Code: one.Code, Subject: one.Subject, Nodes: one.Nodes})
	return SilenceChange{done, one, silenceCommand("unsilence", one.Code, one.Subject, r.Param(selectParam))}, err
}

// silenceOf checks the code of a silence, and finds its nodes if the request selects some.
func (h ProblemHandler) silenceOf(r *Request, code, subject, selection string, selects bool) (fleet.Silence, error) {
	one := fleet.Silence{Code: code, Subject: subject}
	_, err := problem.ParseCode(code)
	if err == nil && selects {
		one.Nodes, err = r.selectNodes(selection)
	}
	return one, err
}

// Problems returns the problems of one code, or with "" those of the status; with silenced, also the hidden ones.
func (c *Client) Problems(ctx context.Context, code string, silenced bool) ([]Problem, error) {
	query := params{codeParam: code}.query()
	open, err := listProblems.Query(ctx, c, query)
	if err != nil || !silenced {
		return open, err
	}
	query.Set(silencedParam.Name, "1")
	hidden, err := listProblems.Query(ctx, c, query)
	return append(slices.Clip(open), hidden...), err
}

// Unsilence ends the silences of the code, subject and selection of r.
func (c *Client) Unsilence(ctx context.Context, r SilenceRequest, o ChangeOptions) (SilenceChange, error) {
	o.more = params{selectParam: r.Select, subjectParam: r.Subject}
	return endSilence.Send(ctx, c, None{}, o, r.Code)
}
