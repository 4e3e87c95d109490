package fleet

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
)

// A PreviousSecret is the content that a secret file had before it was replaced or deleted. A path has at most one.
// Of more than 1,000, those of the secret files that were deleted first are dropped.
type PreviousSecret struct {
	SecretFile
	Until Revision `json:"until"` // that replaced or deleted it
}

// PreviousSecret returns the previous content of the secret file with that path, which may be deleted.
func (s State) PreviousSecret(path string) (PreviousSecret, bool) {
	return s.oldSecrets.get([]byte(path))
}

// PreviousSecrets yields the previous contents of all secret files, by path.
func (s State) PreviousSecrets() iter.Seq[PreviousSecret] { return s.oldSecrets.all() }

// A SecretVersion names one content of a secret file without revealing anything of it.
type SecretVersion struct {
	Path    string   `json:"path"`
	Version Revision `json:"version,omitempty"` // see SecretFile.Version; 0: there is no such file
}

// Version identifies the content of f among those of its path: it is the revision that first stored it.
func (f SecretFile) Version() Revision { return cmp.Or(f.Origin, f.Revision) }

// SecretsAt returns the versions that secret files had at a revision, by path, of those that have another one in s.
// The history must go back to that revision; see At.
func (s State) SecretsAt(rev Revision) []SecretVersion {
	was := map[string]Revision{}
	for r := range s.history.records.backward() {
		if r.Revision <= rev {
			break
		}
		for _, v := range r.secretsBefore() {
			was[v.Path] = v.Version
		}
	}
	var all []SecretVersion
	for _, path := range slices.Sorted(maps.Keys(was)) {
		if present, _ := s.SecretFile(path); present.Version() != was[path] {
			all = append(all, SecretVersion{path, was[path]})
		}
	}
	return all
}

// secretsBefore returns the versions that the secret files which r changed had before.
func (r Record) secretsBefore() []SecretVersion {
	switch o := r.Operation; {
	case o == nil || o.Kind != ObjectSecret || o.Action == "forget":
		return nil
	case len(o.Secrets) > 0:
		return o.Secrets
	case o.Action == "add":
		return []SecretVersion{{Path: o.Name}}
	default: // Its version was not recorded. No other content of the path has the last revision of this one.
		return []SecretVersion{{o.Name, r.Revision - 1}}
	}
}

// keepSecret makes the present content of a secret file, if it exists, the previous one as of rev. It records the
// version in s.operation, which must be that of the command.
func (s State) keepSecret(path string, rev Revision) State {
	f, exists := s.SecretFile(path)
	s.operation.Secrets = append(s.operation.Secrets, SecretVersion{path, f.Version()})
	if exists {
		s.oldSecrets = s.oldSecrets.put([]byte(path), PreviousSecret{f, rev})
	}
	return s
}

// trimPreviousSecrets drops previous contents of deleted secret files, the oldest first, while there are too many.
func (s State) trimPreviousSecrets() State {
	excess := s.oldSecrets.len() - MaxSecretFiles
	if excess <= 0 {
		return s
	}
	deleted := slices.DeleteFunc(slices.Collect(s.PreviousSecrets()), func(p PreviousSecret) bool {
		_, exists := s.SecretFile(p.Path)
		return exists
	})
	slices.SortStableFunc(deleted, func(a, b PreviousSecret) int { return cmp.Compare(a.Until, b.Until) })
	for _, p := range deleted[:min(excess, len(deleted))] {
		s.oldSecrets = s.oldSecrets.drop([]byte(p.Path))
	}
	return s
}

// restoreSecrets applies Edit.Secrets.
func (s State) restoreSecrets(versions []SecretVersion, rev Revision) (State, error) {
	s.operation = &Operation{Kind: ObjectSecret, Action: "restore"}
	var paths []string
	for _, v := range versions {
		present, _ := s.SecretFile(v.Path)
		previous, _ := s.PreviousSecret(v.Path)
		switch {
		case slices.Contains(paths, v.Path):
			return s, fmt.Errorf("%w change: it names secret %s twice", ErrInvalid, v.Path)
		case v.Version == present.Version():
			continue
		case v.Version == 0:
			s = s.keepSecret(v.Path, rev)
			s.secrets = s.secrets.drop([]byte(v.Path))
		case v.Version == previous.Version():
			s.oldSecrets = s.oldSecrets.drop([]byte(v.Path))
			s = s.keepSecret(v.Path, rev)
			previous.Origin, previous.Revision = v.Version, rev
			s.secrets = s.secrets.put([]byte(v.Path), previous.SecretFile)
		default:
			return s, fmt.Errorf("secret %.100q %w: its content of revision %d is not kept", v.Path, ErrConflict, v.Version)
		}
		paths = append(paths, v.Path)
	}
	const named = 5
	switch {
	case s.secrets.len() > MaxSecretFiles:
		return s, fmt.Errorf("%w change: more than %d secret files", ErrInvalid, MaxSecretFiles)
	case len(paths) == 0:
		s.operation = nil
	case len(paths) > named:
		s.operation.Name = fmt.Sprintf("%s and %d more", strings.Join(paths[:named], ","), len(paths)-named)
	default:
		s.operation.Name = strings.Join(paths, ",")
	}
	return s.trimPreviousSecrets(), nil
}

// ForgetSecret removes the previous content of a secret file.
type ForgetSecret struct {
	Path string `json:"path"`
}

// Kind implements Command.
func (ForgetSecret) Kind() string { return "secret.forget" }

func (c ForgetSecret) apply(s State, _ entryContext) (State, error) {
	if _, ok := s.PreviousSecret(c.Path); !ok {
		return s, fmt.Errorf("previous content of secret %.100q: %w", c.Path, ErrNotFound)
	}
	s.oldSecrets = s.oldSecrets.drop([]byte(c.Path))
	s.operation = &Operation{Kind: ObjectSecret, Name: c.Path, Action: "forget"}
	return s, nil
}
