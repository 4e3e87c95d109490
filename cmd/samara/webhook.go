package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

func newWebhook(a *app) *cobra.Command {
	return group("webhook", "Manage webhooks, which are notified of problems",
		newWebhookAdd(a), newWebhookList(a), newWebhookTest(a), newWebhookDelete(a))
}

// A secretFlag is a flag that names the file with a secret, which so stays out of the shell's history.
type secretFlag struct {
	name, usage string
	into        *string
}

func newWebhookAdd(a *app) *cobra.Command {
	var o api.ChangeOptions
	var q api.WebhookRequest
	to := &q.Destination
	secrets := []secretFlag{
		{"url-file", "`file` with the URL", &to.URL},
		{"token-file", "`file` with a bearer token", &to.Token},
		{"signing-key-file", "`file` with a key that signs each message: 24 to 64 bytes in base64", &to.SigningKey},
		{"ca-file", "`file` with the receiver's CA in PEM (default: the controllers' system CAs)", &to.CA},
	}
	cmd := &cobra.Command{
		Use:   "add NAME [URL]",
		Short: "Send notifications of problems to a URL",
		Long: `Post a message in JSON to a URL when problems begin and when they end. Incoming
webhooks of Slack and Mattermost take it as it is. Problems that exist now are
sent, too; silenced ones are not.

The URL, the token and the key are stored encrypted, and are not shown again.
One of the files may be -, which is standard input.`,
		Example: `  samara webhook add chat --url-file slack.url
  samara webhook add pager https://pager.example.org/samara --severity critical --token-file -
  samara webhook add chat --url-file new.url --replace`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if (len(args) == 2) == cmd.Flags().Changed("url-file") {
				return usagef("webhook add needs a name, and either a URL or --url-file")
			}
			q.Name, to.URL = args[0], strings.Join(args[1:], "")
			if err := readSecretFlags(cmd, secrets); err != nil {
				return err
			}
			return a.change(cmd, o, sender(api.AddWebhook, q))
		},
	}
	f := cmd.Flags()
	addSecretFlags(cmd, secrets)
	f.StringVar(&q.Severity, "severity", fleet.SeverityWarning, "least `severity` to send: warning or critical")
	f.BoolVar(&q.Replace, "replace", false, "replace all settings of an existing webhook, and keep its messages")
	refuseEmpty(cmd, "severity")
	completeFlag(cmd, "severity", fixedWords(fleet.SeverityWarning, fleet.SeverityCritical))
	changeFlags(cmd, &o)
	return cmd
}

func addSecretFlags(cmd *cobra.Command, flags []secretFlag) {
	for _, f := range flags {
		cmd.Flags().String(f.name, "", f.usage)
		refuseEmpty(cmd, f.name)
	}
}

// readSecretFlags reads the files of the flags that are given, without the white space around their contents.
func readSecretFlags(cmd *cobra.Command, flags []secretFlag) error {
	stdinFlag := ""
	for _, f := range flags {
		file := cmd.Flag(f.name).Value.String()
		switch {
		case file == "":
			continue
		case file == "-" && stdinFlag != "":
			return usagef("--%s and --%s: only one can be standard input", stdinFlag, f.name)
		case strings.Contains(file, "://"): // an error about such a file would show the URL
			return usagef("--%s: want the name of a file, not a URL", f.name)
		case file == "-":
			stdinFlag = f.name
		}
		content, err := readSecret(file, cmd.InOrStdin())
		if err != nil {
			return fmt.Errorf("--%s: %w", f.name, err)
		}
		if len(content) > fleet.MaxSecretFile {
			return usagef("--%s %s: it has more than %d KiB; name a file that has only this value",
				f.name, file, fleet.MaxSecretFile>>10)
		}
		text, err := textfile.Decode(content)
		if err != nil {
			return usagef("--%s %s: %w", f.name, file, err)
		}
		if err := warnOfFile(cmd, file, text.Note); err != nil {
			return err
		}
		if *f.into = strings.TrimSpace(text.Content); *f.into == "" {
			return usagef("--%s %s: it is empty", f.name, file)
		}
	}
	return nil
}

func newWebhookList(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List webhooks and their deliveries",
		Long: `List webhooks, with the number of messages that wait, the last delivery, and why
the next message is not delivered. Only admins see the host of a URL.`,
		Example: `  samara webhook list`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		all, err := api.ListWebhooks.Get(ctx, c)
		t := table{head: []string{"NAME", "SEVERITY", "HOST", "QUEUED", "DELIVERED", "ERROR"}}
		for _, w := range all {
			d, delivered := w.Delivery, "-"
			switch {
			case d.Delivered.IsZero():
			case a.output == "csv":
				delivered = d.Delivered.Format(time.RFC3339)
			default:
				delivered = ago(d.Delivered, time.Now())
			}
			t.add(w.Name, w.Severity, orDash(w.Origin), strconv.Itoa(d.Queued), delivered, orDash(d.Error))
		}
		return result{data: all, table: t, names: mapSlice(all, webhookName)}, err
	})
}

func webhookName(w api.WebhookView) string { return w.Name }

// webhookNames lists the webhooks, for completion.
func webhookNames(ctx context.Context, c *api.Client) ([]string, error) {
	all, err := api.ListWebhooks.Get(ctx, c)
	return mapSlice(all, webhookName), err
}

func newWebhookTest(a *app) *cobra.Command {
	return a.showCommand(&cobra.Command{
		Use:   "test NAME",
		Short: "Send a test message to a webhook",
		Long: `Send a message without problems from the controller that answers, and wait for
the receiver. Any controller may have to send notifications, so run it on each.`,
		Example:           `  samara webhook test chat`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, webhookNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		test, err := api.TestWebhook.Call(ctx, c, api.None{}, args[0])
		if test.Error != "" {
			err = fmt.Errorf("controller %s cannot deliver to webhook %s: %s", test.Controller, args[0], test.Error)
		}
		text := fmt.Sprintf("controller %s delivered a test message to webhook %s\n", test.Controller, args[0])
		return result{data: test, text: text}, err
	})
}

func newWebhookDelete(a *app) *cobra.Command {
	return a.removalCommand(&cobra.Command{
		Use:     "delete NAME",
		Aliases: []string{"rm"},
		Short:   "Delete a webhook",
		Long: `Delete a webhook, and the messages that wait for it. Its receiver does not learn
when the present problems end. No rollback restores it.`,
		Example:           `  samara webhook delete chat`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, webhookNames),
	}, "delete webhook ", removeBy(api.DeleteWebhook))
}
