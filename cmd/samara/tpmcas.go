package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

func newClusterTPMCAs(a *app) *cobra.Command {
	var none bool
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "tpm-cas [FILE...]",
		Short: "Show or replace the CAs of the vendors whose TPMs nodes may enroll",
		Long: `Without CAs, a node with attestation enrolls the TPM of the first machine that
boots as it. With CAs, one of them must have signed the certificate in that TPM.
That is usually an intermediate CA of its vendor, and not the root.

The files have certificates in PEM or DER, or are .p7b bundles. They replace the
whole list. TPMs that are enrolled stay so. Without files, the command shows the
list.`,
		Example: `  samara cluster tpm-cas vendor-a.pem vendor-b.crt
  samara cluster tpm-cas
  samara cluster tpm-cas --clear`,
		Args: cobra.ArbitraryArgs,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if none && len(args) > 0 {
			return usagef("use either files or --clear")
		}
		var cas [][]byte
		for _, name := range args {
			more, err := readCAs(name)
			if err != nil {
				return usagef("%w", err)
			}
			cas = append(cas, more...)
		}
		return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
			if !none && len(args) == 0 {
				all, err := api.ListTPMCAs.Get(ctx, c)
				return result{data: all, text: formatTPMCAs(all)}, err
			}
			done, err := api.SetTPMCAs.Send(ctx, c, fleet.SetTPMCAs{CAs: cas}, o)
			text := formatTPMCAs(done.CAs)
			if o.DryRun {
				text += "nothing was changed (dry run)\n"
			}
			return result{data: done, text: text}, err
		})
	}
	cmd.Flags().BoolVar(&none, "clear", false, "remove all CAs, so that nodes enroll any TPM")
	changeFlags(cmd, &o)
	return cmd
}

// maxCAFile bounds a file with certificates, in bytes.
const maxCAFile = 1 << 20

// readCAs returns the certificates of a file, as DER.
func readCAs(name string) (cas [][]byte, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(f, maxCAFile+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if len(content) > maxCAFile {
		return nil, fmt.Errorf("%s has more than %s; give only the CAs of your machines' TPMs", name, size(maxCAFile))
	}
	if text, err := textfile.Decode(content); err == nil && strings.Contains(text.Content, "-----BEGIN ") {
		content = []byte(text.Content)
	}
	all, err := attestation.ParseCAs(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	for _, c := range all {
		cas = append(cas, c.Raw)
	}
	return cas, nil
}

func formatTPMCAs(all []api.TPMCA) string {
	if len(all) == 0 {
		return "no CAs: a node enrolls the TPM of the first machine that boots as it\n"
	}
	t := table{head: []string{"EXPIRES", "CA"}}
	for _, ca := range all {
		t.add(ca.Expires.Format(time.DateOnly), ca.Subject)
	}
	return t.String()
}
