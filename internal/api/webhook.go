package api

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/notify"
)

var (
	ListWebhooks = Endpoint[None, []WebhookView]{route: "GET /v1/webhooks", allow: viewers, reads: consistentRead,
		doc: "The webhooks by name, with how far their messages are."}
	AddWebhook = Endpoint[WebhookRequest, Change]{route: "POST /v1/webhooks", allow: admins, changes: true,
		doc: "Add or replace a webhook, which is notified when problems begin and end."}
	DeleteWebhook = Endpoint[None, Change]{route: "DELETE /v1/webhooks/{webhook}", allow: admins, changes: true,
		doc: "Delete a webhook, and the messages that wait for it."}
	TestWebhook = Endpoint[None, WebhookTest]{route: "POST /v1/webhooks/{webhook}/test", allow: admins,
		doc: "Send a test message from the controller that answers, once."}
)

// A WebhookHandler serves webhooks.
type WebhookHandler struct {
	Changer  *Changer
	Notifier *notify.Notifier
	Self     string // the id of this controller
}

// Routes implements Handler.
func (h WebhookHandler) Routes() []Route {
	return []Route{
		ListWebhooks.Bind(h.listWebhooks),
		AddWebhook.Bind(h.addWebhook),
		DeleteWebhook.Bind(h.deleteWebhook),
		TestWebhook.Bind(h.testWebhook),
	}
}

// A WebhookView is a webhook without its secrets.
type WebhookView struct {
	Name     string          `json:"name"`
	Severity string          `json:"severity"`
	Origin   string          `json:"origin,omitempty"` // scheme, host and port of its URL; only for admins
	Delivery notify.Delivery `json:"delivery"`
}

// A WebhookRequest adds a webhook.
type WebhookRequest struct {
	Name        string             `json:"name"`
	Severity    string             `json:"severity,omitempty"` // the least to notify of; default: warning
	Destination notify.Destination `json:"destination"`
	Replace     bool               `json:"replace,omitempty"` // one of that name, which keeps its messages
}

// validate implements validator.
func (q *WebhookRequest) validate(*Request) error {
	if err := fleet.CheckName(fleet.ObjectWebhook, q.Name); err != nil { // its error quotes what may be the URL
		return fmt.Errorf("%w name of a webhook: want a short word such as chat, before the URL", fleet.ErrInvalid)
	}
	if err := q.Destination.Check(); err != nil {
		return fmt.Errorf("webhook %s: %w", q.Name, err)
	}
	return nil
}

// A WebhookTest is the outcome of a test message.
type WebhookTest struct {
	Controller string `json:"controller"`      // that sent it
	Error      string `json:"error,omitempty"` // why it was not delivered
}

func (h WebhookHandler) listWebhooks(_ context.Context, r *Request, _ None) ([]WebhookView, error) {
	all := []WebhookView{}
	for w := range r.State.Webhooks() {
		view := WebhookView{Name: w.Name, Severity: w.Severity, Delivery: h.Notifier.Delivery(w)}
		if r.may(admins) {
			to, _ := h.Notifier.Unseal(w) // a controller without its key has the problem no-certificates
			view.Origin = to.Origin()
		}
		all = append(all, view)
	}
	return all, nil
}

func (h WebhookHandler) addWebhook(ctx context.Context, r *Request, q WebhookRequest) (Change, error) {
	sealed, err := h.Notifier.Seal(q.Name, q.Destination)
	if err != nil {
		return Change{}, fmt.Errorf("webhook %s: %w", q.Name, err)
	}
	_, missing := r.State.Webhook(q.Name)
	severity := cmp.Or(q.Severity, fleet.SeverityWarning)
	set := fleet.SetWebhook{Name: q.Name, Severity: severity, Sealed: sealed, Replace: q.Replace}
	done, err := h.Changer.Change(ctx, r, set)
	action := actionOf(q.Replace && missing == nil, true)
	done.Changed = []Difference{{Kind: fleet.ObjectWebhook, Name: q.Name, Action: action}}
	if strings.HasPrefix(q.Destination.Origin(), "http:") {
		done.Warnings = append(done.Warnings, "without https, the URL, a token and the messages are sent in clear text")
	}
	return done, err
}

func (h WebhookHandler) deleteWebhook(ctx context.Context, r *Request, _ None) (Change, error) {
	name := r.PathValue("webhook")
	done, err := h.Changer.Change(ctx, r, fleet.DeleteWebhook{Name: name})
	done.Changed = []Difference{{Kind: fleet.ObjectWebhook, Name: name, Action: "delete"}}
	return done, err
}

func (h WebhookHandler) testWebhook(ctx context.Context, r *Request, _ None) (WebhookTest, error) {
	r.readNewest(ctx) // it may just have been added through another controller
	w, err := r.State.Webhook(r.PathValue("webhook"))
	if err != nil {
		return WebhookTest{}, err
	}
	test := WebhookTest{Controller: h.Self}
	if err := h.Notifier.Test(ctx, w); err != nil {
		test.Error = err.Error()
	}
	return test, nil
}
