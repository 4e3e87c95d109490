package fleet

import (
	"fmt"
	"iter"
)

// A SecretFile is a file whose content templates can include, such as /etc/munge/munge.key. It is encrypted with a key that only
// controllers have.
type SecretFile struct {
	Path     string   `json:"path"`   // as templates name it
	Sealed   Secret   `json:"sealed"` // the encrypted content
	Size     int      `json:"size"`   // of the content, in bytes
	Revision Revision `json:"revision,omitempty"`

	Origin Revision `json:"origin,omitempty" since:"2"` // of a restored content: the revision that first stored it
}

// Limits on secret files.
const (
	MaxSecretFile  = 256 << 10 // bytes of one
	MaxSecretFiles = 1000      // that all nodes share
)

// SecretFile returns the secret file with that path.
func (s State) SecretFile(path string) (SecretFile, bool) { return s.secrets.get([]byte(path)) }

// SecretFiles yields all secret files, by path.
func (s State) SecretFiles() iter.Seq[SecretFile] { return s.secrets.all() }

// SetSecretFile adds or replaces a secret file.
type SetSecretFile struct {
	File SecretFile `json:"file"`

	KeepPrevious bool `json:"keep_previous,omitempty" since:"2"` // what it replaces becomes the PreviousSecret
	Import       bool `json:"import,omitempty" since:"19"`       // the history has it as SecretImported
}

// SecretImported is the action of an Operation that sets a secret file to the content of another boot system.
const SecretImported = "import"

// Kind implements Command.
func (SetSecretFile) Kind() string { return "secret.set" }

func (c SetSecretFile) apply(s State, a entryContext) (State, error) {
	f := c.File
	if err := CheckFilePath(f.Path); err != nil {
		return s, err
	}
	if f.Size < 0 || f.Size > MaxSecretFile || len(f.Sealed) == 0 || len(f.Sealed) > MaxSecretFile+1024 {
		return s, fmt.Errorf("%w secret file %s: %d bytes, at most %d", ErrInvalid, f.Path, f.Size, MaxSecretFile)
	}
	_, exists := s.SecretFile(f.Path)
	if !exists && s.secrets.len() >= MaxSecretFiles {
		return s, fmt.Errorf("%w change: more than %d secret files", ErrInvalid, MaxSecretFiles)
	}
	f.Revision, f.Origin = a.rev, 0
	s.operation = &Operation{Kind: ObjectSecret, Name: f.Path, Action: "set"}
	if !exists {
		s.operation.Action = "add"
	}
	if c.Import {
		s.operation.Action = SecretImported
	}
	if c.KeepPrevious {
		s = s.keepSecret(f.Path, a.rev)
	}
	s.secrets = s.secrets.put([]byte(f.Path), f)
	return s.trimPreviousSecrets(), nil
}

// DeleteSecretFile removes a secret file.
type DeleteSecretFile struct {
	Path string `json:"path"`

	KeepPrevious bool `json:"keep_previous,omitempty" since:"2"` // its content becomes the PreviousSecret
}

// Kind implements Command.
func (DeleteSecretFile) Kind() string { return "secret.delete" }

func (c DeleteSecretFile) apply(s State, a entryContext) (State, error) {
	if _, ok := s.SecretFile(c.Path); !ok {
		return s, fmt.Errorf("secret %s: %w", c.Path, ErrNotFound)
	}
	s.operation = &Operation{Kind: ObjectSecret, Name: c.Path, Action: "delete"}
	if c.KeepPrevious {
		s = s.keepSecret(c.Path, a.rev)
	}
	s.secrets = s.secrets.drop([]byte(c.Path))
	return s.trimPreviousSecrets(), nil
}
