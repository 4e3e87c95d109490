package fleet

import (
	"cmp"
	"fmt"
	"iter"
)

// ObjectWebhook is the Operation.Kind of changes of webhooks.
const ObjectWebhook = "webhook"

// A Webhook is a receiver of notifications about problems. Webhooks are not part of the configuration: they are neither
// exported nor rolled back.
type Webhook struct {
	Name     string   `json:"name"`
	Severity string   `json:"severity"` // the least that it is notified of
	Sealed   Secret   `json:"sealed"`   // its URL and credentials, encrypted like a SecretFile
	Added    Revision `json:"added"`    // tells it from an earlier webhook of that name
	Revision Revision `json:"revision"` // that added or last replaced it
}

// Values of SetWebhook.Severity.
const (
	SeverityWarning  = "warning"
	SeverityCritical = "critical"
)

// Limits on webhooks.
const (
	MaxWebhooks      = 16
	maxSealedWebhook = 256 << 10 // bytes
)

// Webhook returns the webhook with that name. The error wraps ErrNotFound.
func (s State) Webhook(name string) (Webhook, error) {
	w, ok := found(s.webhooks, name)
	if !ok {
		return w, fmt.Errorf("webhook %.80q: %w; samara webhook list shows them", name, ErrNotFound)
	}
	return w, nil
}

// Webhooks yields all webhooks, by name.
func (s State) Webhooks() iter.Seq[Webhook] { return values(s.webhooks) }

// SetWebhook adds a webhook.
type SetWebhook struct {
	Name     string `json:"name"`
	Severity string `json:"severity"`
	Sealed   Secret `json:"sealed"`
	Replace  bool   `json:"replace,omitempty"` // one of that name, if there is one
}

// Kind implements Command.
func (SetWebhook) Kind() string { return "webhook.set" }

func (c SetWebhook) apply(s State, e entryContext) (State, error) {
	if err := CheckName(ObjectWebhook, c.Name); err != nil {
		return s, err
	}
	old, exists := found(s.webhooks, c.Name)
	switch {
	case c.Severity != SeverityWarning && c.Severity != SeverityCritical:
		return s, fmt.Errorf("%w severity %.40q of webhook %s: want warning or critical", ErrInvalid, c.Severity, c.Name)
	case len(c.Sealed) == 0 || len(c.Sealed) > maxSealedWebhook:
		return s, fmt.Errorf("%w webhook %s: its URL, credentials and CA have %d bytes, want 1 to %d",
			ErrInvalid, c.Name, len(c.Sealed), maxSealedWebhook)
	case exists && !c.Replace:
		return s, fmt.Errorf("webhook %s %w; to change it, repeat the command with --replace", c.Name, ErrExists)
	case !exists && s.webhooks.len() >= MaxWebhooks:
		return s, fmt.Errorf("%w webhook %s: there are %d already; delete one first", ErrInvalid, c.Name, MaxWebhooks)
	}
	s.webhooks = s.webhooks.put([]byte(c.Name), &Webhook{c.Name, c.Severity, c.Sealed, cmp.Or(old.Added, e.rev), e.rev})
	s.operation = &Operation{Kind: ObjectWebhook, Name: c.Name, Action: "add"}
	if exists {
		s.operation.Action = "set"
	}
	return s, nil
}

// DeleteWebhook removes a webhook.
type DeleteWebhook struct {
	Name string `json:"name"`
}

// Kind implements Command.
func (DeleteWebhook) Kind() string { return "webhook.delete" }

func (c DeleteWebhook) apply(s State, _ entryContext) (State, error) {
	if _, err := s.Webhook(c.Name); err != nil {
		return s, err
	}
	s.webhooks = s.webhooks.drop([]byte(c.Name))
	s.operation = &Operation{Kind: ObjectWebhook, Name: c.Name, Action: "delete"}
	return s, nil
}
