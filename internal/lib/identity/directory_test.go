package identity

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestTheNewerPairOfADirectoryIsUsed(t *testing.T) {
	now := time.Now()
	ca, caKey, err := NewAuthority("hall3", now)
	if err != nil {
		t.Fatal(err)
	}
	authority, err := ParseAuthority(ca, caKey)
	if err != nil {
		t.Fatal(err)
	}
	for newer, older := range map[string]string{userBase: adminBase, adminBase: userBase} {
		dir := t.TempDir()
		write := func(name string, b []byte) error { return os.WriteFile(filepath.Join(dir, name), b, 0o600) }
		for base, at := range map[string]time.Time{older: now, newer: now.Add(time.Minute)} {
			key, keyPEM, err := NewKey()
			if err != nil {
				t.Fatal(err)
			}
			cert, err := authority.Issue(Subject{RoleAdmin, base}, key.Public(), nil, at, time.Hour)
			err = errors.Join(err, write(caFile, ca), write(base+".crt", cert), write(base+".key", keyPEM))
			if err != nil {
				t.Fatal(err)
			}
		}
		_, pair, err := LoadDirectory(dir)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := CertSubject(pair.Leaf); err != nil || got.Name != newer {
			t.Errorf("got the certificate of %s, %v; want that in %s.crt", got, err, newer)
		}
	}
}
