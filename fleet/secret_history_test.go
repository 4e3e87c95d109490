package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func setSecret(path, content string, keep bool) Command {
	return SetSecretFile{File: SecretFile{Path: path, Sealed: Secret(content), Size: len(content)}, KeepPrevious: keep}
}

// secretContents returns the present and the previous content of a path.
func secretContents(s State, path string) [2]string {
	present, _ := s.SecretFile(path)
	previous, _ := s.PreviousSecret(path)
	return [2]string{string(present.Sealed), string(previous.Sealed)}
}

func TestASecretKeepsItsPreviousContent(t *testing.T) {
	s := mustApply(t, start(t), SetFormat{Format}, setSecret("/k", "a", true))
	first := s.Revision()
	for _, step := range []struct {
		do   Command
		want [2]string
	}{
		{setSecret("/k", "b", true), [2]string{"b", "a"}},
		{Edit{Secrets: []SecretVersion{{"/k", first}}}, [2]string{"a", "b"}},
		{Edit{Secrets: []SecretVersion{{"/k", first}}}, [2]string{"a", "b"}},
		{DeleteSecretFile{Path: "/k", KeepPrevious: true}, [2]string{"", "a"}},
		{Edit{Secrets: []SecretVersion{{"/k", first}}}, [2]string{"a", ""}},
		{Edit{Secrets: []SecretVersion{{Path: "/k"}}}, [2]string{"", "a"}},
		{setSecret("/k", "c", true), [2]string{"c", "a"}},
		{ForgetSecret{"/k"}, [2]string{"c", ""}},
	} {
		s = reread(t, mustApply(t, s, step.do))
		if got := secretContents(s, "/k"); got != step.want {
			t.Fatalf("after %+v: present and previous are %q, want %q", step.do, got, step.want)
		}
	}
	for want, c := range map[error]Command{
		ErrConflict: Edit{Puts: Put(Node{Name: "n2"}).Puts, Secrets: []SecretVersion{{"/k", first}}},
		ErrInvalid:  Edit{Secrets: []SecretVersion{{Path: "/k"}, {Path: "/k"}}},
		ErrNotFound: ForgetSecret{"/k"},
	} {
		if _, err := s.Apply(Entry{Command: c}, s.Revision()+1); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", c, err, want)
		}
	}
}

func TestOnlyFormat2KeepsSecrets(t *testing.T) {
	s := mustApply(t, start(t), setSecret("/k", "a", false), setSecret("/k", "b", false), DeleteSecretFile{Path: "/k"})
	var snapshot bytes.Buffer
	if _, err := s.WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(snapshot.Bytes(), []byte(`"sealed"`)) || bytes.Contains(snapshot.Bytes(), []byte(`"secrets"`)) {
		t.Errorf("a snapshot of format 1 has what format 2 brought:\n%s", &snapshot)
	}
	for _, c := range []Command{
		setSecret("/k", "a", true),
		DeleteSecretFile{Path: "/k", KeepPrevious: true},
		Edit{Secrets: []SecretVersion{{Path: "/k"}}},
		ForgetSecret{"/k"},
	} {
		if _, err := EncodeEntry(Entry{Command: c}, 1); !errors.Is(err, ErrFormat) {
			t.Errorf("%+v in format 1: %v, want ErrFormat", c, err)
		}
	}
}

func TestTheRenderersStateHasNoPreviousSecrets(t *testing.T) {
	s := mustApply(t, start(t), setSecret("/k", "a", true), setSecret("/k", "b", true))
	if got, want := secretContents(s.WithoutHistory(), "/k"), [2]string{"b", ""}; got != want {
		t.Errorf("present and previous are %q, want %q", got, want)
	}
}

func TestPreviousSecretsAreBounded(t *testing.T) {
	s := mustApply(t, start(t), setSecret("/k", "a", true), setSecret("/k", "b", true))
	for i := range MaxSecretFiles {
		path := fmt.Sprint("/", i)
		s = mustApply(t, s, setSecret(path, "x", true), DeleteSecretFile{Path: path, KeepPrevious: true})
	}
	for path, want := range map[string][2]string{"/k": {"b", "a"}, "/0": {}, "/1": {"", "x"}} {
		if got := secretContents(s, path); got != want {
			t.Errorf("%s: present and previous are %q, want %q", path, got, want)
		}
	}
}

// Whatever happened to secrets, with and without keeping them, SecretsAt names exactly those whose content was another
// one at a revision, and restoring what is kept brings that content back.
func TestSecretsOfEveryRevisionAreKnown(t *testing.T) {
	paths := []string{"/a", "/b"}
	rapid.Check(t, func(t *rapid.T) {
		states := []State{start(t)}
		s, ofFormat1 := states[0], rapid.IntRange(0, 5).Draw(t, "changes of format 1")
		for i := range rapid.IntRange(1, 15).Draw(t, "changes") {
			path, keep := rapid.SampledFrom(paths).Draw(t, "path"), i >= ofFormat1
			previous, _ := s.PreviousSecret(path)
			commands := []Command{setSecret(path, fmt.Sprint(i), keep), DeleteSecretFile{Path: path, KeepPrevious: keep}}
			if keep {
				commands = append(commands, ForgetSecret{path}, Edit{Secrets: []SecretVersion{{path, previous.Version()}}})
			}
			s, _ = s.Apply(Entry{Command: rapid.SampledFrom(commands).Draw(t, "command")}, s.Revision()+1)
			states = append(states, s)
		}
		for _, then := range states {
			versions := s.SecretsAt(then.Revision())
			for _, path := range paths {
				was, is := secretContents(then, path)[0], secretContents(s, path)
				at := slices.IndexFunc(versions, func(v SecretVersion) bool { return v.Path == path })
				if at >= 0 != (was != is[0]) {
					t.Fatalf("%s was %q at revision %d and is %q, but got %v", path, was, then.Revision(), is[0], versions)
				}
				if at < 0 {
					continue
				}
				back, err := s.Apply(Entry{Command: Edit{Secrets: versions[at : at+1]}}, s.Revision()+1)
				if kept := was == "" || was == is[1]; kept != (err == nil) || kept && secretContents(back, path)[0] != was {
					t.Fatalf("%s was %q and is %q; restored: %q, %v", path, was, is, secretContents(back, path), err)
				}
			}
		}
	})
}
