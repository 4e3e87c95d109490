package identity

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// The files in the directory of an identity. Certificate and key have one of the two base names, with .crt and .key.
const (
	caFile    = "ca.crt"
	userBase  = "user"
	adminBase = "admin" // of the cluster's own identity; scripts and earlier releases read it for every role
)

// WriteDirectory writes a user's identity into an empty directory. Certificate and key get both of their names, by hard
// links where the file system has them: unlike symbolic links, these work when only one name is moved or archived.
func WriteDirectory(dir string, ca, certificate, key []byte) error {
	err := os.WriteFile(filepath.Join(dir, caFile), ca, 0o600)
	for extension, content := range map[string][]byte{".crt": certificate, ".key": key} {
		name, alias := filepath.Join(dir, userBase+extension), filepath.Join(dir, adminBase+extension)
		err = errors.Join(err, os.WriteFile(name, content, 0o600))
		if os.Link(name, alias) != nil {
			err = errors.Join(err, os.WriteFile(alias, content, 0o600))
		}
	}
	return err
}

// LoadDirectory returns the pin of the CA and the certificate in the directory of an identity. If a file is missing,
// the error is fs.ErrNotExist.
func LoadDirectory(dir string) (ca string, pair tls.Certificate, err error) {
	// admin.crt comes first, since a script that renews an identity may replace only the files with that name.
	base := adminBase
	if _, err := os.Stat(filepath.Join(dir, adminBase+".crt")); errors.Is(err, fs.ErrNotExist) {
		base = userBase
	}
	var files [3][]byte
	for i, name := range []string{caFile, base + ".crt", base + ".key"} {
		if files[i], err = os.ReadFile(filepath.Join(dir, name)); errors.Is(err, fs.ErrNotExist) {
			err = missingFileError(name)
		}
		if err != nil {
			return ca, pair, fmt.Errorf("identity %s: %w", dir, err)
		}
	}
	if ca, err = Pin(files[0]); err != nil {
		return ca, pair, fmt.Errorf("%s: %w", filepath.Join(dir, caFile), err)
	}
	if pair, err = tls.X509KeyPair(files[1], files[2]); err != nil {
		return ca, pair, fmt.Errorf("identity %s: %w", dir, err)
	}
	return ca, pair, nil
}

// A missingFileError is the name of a file that an identity lacks.
type missingFileError string

func (e missingFileError) Error() string { return string(e) + " is missing" }
func (e missingFileError) Unwrap() error { return fs.ErrNotExist }
