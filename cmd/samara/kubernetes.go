package main

import (
	"cmp"
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
)

func newKubernetes(a *app) *cobra.Command {
	return group("kubernetes", "Connect controllers to the API server of Kubernetes",
		a.withoutFormats(newKubernetesManifest(), "it is input for kubectl"),
		newKubernetesSet(a), newKubernetesShow(a), newKubernetesDelete(a))
}

func newKubernetesManifest() *cobra.Command {
	var noCertificates bool
	cmd := &cobra.Command{
		Use:   "manifest",
		Short: "Print the service account that controllers need",
		Long: `Print Samara's service account, a Secret with its token, and the least rights with
which controllers join, label and drain nodes. It needs no controller.`,
		Example: `  samara kubernetes manifest | kubectl apply -f -`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := io.WriteString(cmd.OutOrStdout(), kubernetes.Manifest(!noCertificates))
			return err
		},
	}
	cmd.Flags().BoolVar(&noCertificates, "no-certificates", false,
		"leave out the rights to obtain the certificates of kubelets, which k3s and RKE2 do not need")
	return cmd
}

func newKubernetesSet(a *app) *cobra.Command {
	var o api.ChangeOptions
	var q api.KubernetesSettings
	secrets := []secretFlag{
		{"token-file", "`file` with the token of the service account, or -", &q.Token},
		{"ca-file", "`file` with the cluster's CA in PEM, or -", &q.CA},
	}
	cmd := &cobra.Command{
		Use:   "set URL",
		Short: "Set the API server and the token of the service account",
		Long: `Set the API server that controllers talk to, and that the kubelets of kubeadm
nodes use. The command checks that the server accepts the token, and warns of
rights that the account lacks. The token is stored encrypted, and is never shown.

To replace the token or the CA, run the whole command again.`,
		Example:           `  samara kubernetes set https://10.1.0.9:6443 --ca-file ca.crt --token-file token`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Server = args[0]
			if err := readSecretFlags(cmd, secrets); err != nil {
				return err
			}
			if q.Token == "" || q.CA == "" {
				return usagef("kubernetes set: add --token-file and --ca-file; " +
					"the Secret of samara kubernetes manifest has both")
			}
			return a.change(cmd, o, sender(api.SetKubernetes, q))
		},
	}
	addSecretFlags(cmd, secrets)
	changeFlags(cmd, &o)
	return cmd
}

func newKubernetesShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "show",
		Short:   "Show the API server, and whether it answers",
		Example: `  samara kubernetes show`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		v, err := api.GetKubernetes.Get(ctx, c)
		if v.Server == "" {
			return result{data: v, text: "no API server is set; an admin sets it with samara kubernetes set\n"}, err
		}
		var t table
		for _, f := range v.Fields() {
			t.add(f.Name, f.Is)
		}
		t.add("state", cmp.Or(v.Failure, "answers"))
		for _, w := range v.Warnings {
			t.add("warning", w)
		}
		return result{data: v, text: t.String()}, err
	})
}

func newKubernetesDelete(a *app) *cobra.Command {
	return a.questionCommand(&cobra.Command{
		Use:     "delete",
		Aliases: []string{"rm", "remove", "del"},
		Short:   "Forget the API server and the token",
		Long: `Delete the API server and the token. Nodes that have joined keep running their
pods, but controllers can no longer drain them, and kubeadm nodes do not join
after their next boot. No rollback restores the token.`,
		Example: `  samara kubernetes delete`,
	}, "delete the API server of Kubernetes and its token", api.DeleteKubernetes)
}
