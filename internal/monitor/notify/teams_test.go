package notify

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestOnlyTeamsGetsAnAdaptiveCard(t *testing.T) {
	notice := Notice{Status: Began, Code: "disk-low", Severity: "warning", Reason: "1 < 2", Fix: "free *it*"}
	m := Message{Cluster: "hall", Problems: []Notice{notice}}.withText("https://head.example")
	plain, err := json.Marshal(m)
	must(t, err)
	block := func(text string) string {
		return `{"inlines":[{"text":"` + text + `","type":"TextRun"}],"type":"RichTextBlock"}`
	}
	card := strings.TrimSuffix(string(plain), "}") + `,"type":"message","attachments":[{"content":{` +
		`"actions":[{"title":"Dashboard","type":"Action.OpenUrl","url":"https://head.example"}],"body":[` +
		block("[hall] WARNING: disk-low began") + "," + block(`1 \u003c 2`) + "," + block("fix: free *it*") +
		`],"type":"AdaptiveCard","version":"1.2"},"contentType":"application/vnd.microsoft.card.adaptive"}]}`
	for url, want := range map[string]string{
		"https://made-up.environment.api.powerplatform.com:443/invoke": card,
		"https://made-up.LOGIC.azure.com/invoke":                       card,
		"https://chat.example/hooks/x.logic.azure.com":                 string(plain),
	} {
		if got := string(Destination{URL: url}.body(m)); got != want {
			t.Errorf("%s gets\n%s\nwant\n%s", url, got, want)
		}
	}
}

func TestNoFieldOfAQueuedMessageIsSentWithControlCharacters(t *testing.T) {
	const hostile = "a\x1b[2J\u009b\u202e\u2066\u2028b"
	m := Message{Problems: []Notice{
		{Status: Began, Reason: hostile, Fix: hostile}, {Status: Ended, Reason: hostile, Fix: hostile},
	}}
	for _, url := range []string{"https://chat.example/", "https://made-up.logic.azure.com/invoke"} {
		var body any
		must(t, json.Unmarshal(Destination{URL: url}.body(m.withText("")), &body))
		if got := fmt.Sprint(body); strings.ContainsAny(got, "\x1b\u009b\u202e\u2066\u2028") ||
			!strings.Contains(got, "a [2J") {
			t.Errorf("%s gets %q, want the text without control characters", url, got)
		}
	}
}
