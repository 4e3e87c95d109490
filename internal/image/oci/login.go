package oci

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/docker/cli/cli/config"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
)

// A login is what podman login or docker login stored for a registry.
type login struct {
	authn.Authenticator
	user, file string // "" if there is none
}

// findLogin returns the login for a repository from the first file that has one. The files are those of containers-auth.json(5), and
// may name credential helpers. authn.DefaultKeychain would read only the first file that exists.
func findLogin(repo name.Repository) (login, error) {
	home, _ := os.UserHomeDir() // "" without one: then these files do not exist
	runtime := fmt.Sprintf("/run/containers/%d", os.Getuid())
	if dir := os.Getenv("XDG_RUNTIME_DIR"); dir != "" {
		runtime = filepath.Join(dir, "containers")
	}
	for _, file := range []string{
		os.Getenv("REGISTRY_AUTH_FILE"),
		filepath.Join(runtime, "auth.json"),
		filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(home, ".config")), "containers/auth.json"),
		filepath.Join(cmp.Or(os.Getenv("DOCKER_CONFIG"), filepath.Join(home, ".docker")), "config.json"),
	} {
		found, err := readLogin(file, repo)
		if err != nil {
			return login{}, fmt.Errorf("login file %s: %w", file, err)
		}
		if found.file != "" {
			return found, nil
		}
	}
	return login{Authenticator: authn.Anonymous}, nil
}

func readLogin(file string, repo name.Repository) (login, error) {
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return login{}, nil
	}
	if err != nil {
		return login{}, err
	}
	defer f.Close()
	logins, err := config.LoadFromReader(f)
	if err != nil {
		return login{}, err
	}
	keys := []string{repo.Name()} // a login may be for a part of a registry
	for key := repo.Name(); strings.Contains(key, "/"); {
		key = key[:strings.LastIndex(key, "/")]
		keys = append(keys, key)
	}
	if repo.RegistryStr() == name.DefaultRegistry {
		keys = append(keys, authn.DefaultAuthKey, "docker.io")
	}
	for _, key := range keys {
		c, err := logins.GetAuthConfig(key)
		if err != nil {
			return login{}, err
		}
		auth := authn.AuthConfig{Username: c.Username, Password: c.Password, Auth: c.Auth, IdentityToken: c.IdentityToken, RegistryToken: c.RegistryToken}
		if auth != (authn.AuthConfig{}) {
			return login{authn.FromConfig(auth), c.Username, file}, nil
		}
	}
	return login{}, nil
}
