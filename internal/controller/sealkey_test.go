package controller

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// The key is damaged while the controller runs, so that its authority is cached.
func TestADamagedSealKeyIsNeverUsed(t *testing.T) {
	t.Parallel()
	m := serving(t)
	keys := &keyring{dir: m.dir, state: m.store.State}
	m.authority = keys.authority
	cluster, _ := m.store.State().Cluster()
	must(t, keys.check(cluster))
	token, err := m.addToken(t.Context(), tokenRequest(), api.TokenRequest{Life: 3600})
	must(t, err)
	uses := map[string]func() error{
		"the check":     func() error { return keys.check(cluster) },
		"other secrets": func() error { _, err := keys.sealKey(); return err },
		"a new CA":      func() error { _, err := keys.next(cluster); return err },
		"new host keys": func() error { _, err := keys.newHostKeySeed(); return err },
		"a backup": func() error {
			return backupsOf(m.dir, m.store.State(), nil, true).Write(t.Context(), io.Discard, api.BackupOptions{})
		},
		"a join": func() error {
			_, err := m.join(t.Context(), joinedFrom, asking(t, "head2", "127.0.0.2", token.Token))
			return err
		},
	}
	file := m.dir.path("keys", "seal.key")
	good, err := os.ReadFile(file)
	must(t, err)
	for damage, key := range map[string][]byte{
		"one bit":           append([]byte{good[0] ^ 1}, good[1:]...),
		"cut off":           good[:16],
		"empty":             nil,
		"another cluster's": sealing.NewSealKey(),
	} {
		must(t, os.WriteFile(file, key, 0o600))
		for name, use := range uses {
			if err := use(); err == nil || !strings.Contains(err.Error(), file) {
				t.Errorf("%s, with the key %s: got %v, want an error that names the file", name, damage, err)
			}
		}
	}
	must(t, os.WriteFile(file, good, 0o600))
	for name, use := range uses {
		if err := use(); err != nil {
			t.Errorf("%s, after the repair: %v", name, err)
		}
	}
}
