package lab

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"
)

// RepositoryPath returns the path of a file of the repository, given by its path from the root. The root is the nearest
// directory with a go.mod at or above the working directory. Outside a repository the path stays relative.
func RepositoryPath(name string) string {
	dir, _ := os.Getwd() // "" on an error, which ends the search
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if exists(filepath.Join(dir, "go.mod")) {
			return filepath.Join(dir, name)
		}
	}
	return name
}

// Binary returns the absolute path of the samara under test: SAMARA_BINARY, or else bin/samara of the repository.
// It fails the test if that file is missing.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := filepath.Abs(cmp.Or(os.Getenv("SAMARA_BINARY"), RepositoryPath("bin/samara")))
	if err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		t.Fatalf("no samara to test: %v; run make build, or set SAMARA_BINARY", err)
	}
	return path
}
