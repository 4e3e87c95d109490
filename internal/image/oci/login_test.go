package oci

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// withLogin lets only mia:secret pass. It accepts the password itself, or with token a token that was fetched with it.
func withLogin(host string, token bool) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			user, password, _ := r.BasicAuth()
			known := user == "mia" && password == "secret"
			switch {
			case r.URL.Path == "/token" && known:
				_, _ = fmt.Fprint(w, `{"token": "t"}`)
			case r.URL.Path != "/token" && (known && !token || r.Header.Get("Authorization") == "Bearer t"):
				next.ServeHTTP(w, r)
			default:
				w.Header().Set("WWW-Authenticate", `Basic realm="site"`)
				if token && r.URL.Path != "/token" {
					w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="site"`, host))
				}
				w.WriteHeader(http.StatusUnauthorized)
			}
		})
	}
}

func TestLogins(t *testing.T) {
	s := newSite(t)
	s.push(t, "site/compute:9", linked(t, runtime.GOARCH))
	stored := func(key, password string) string {
		return fmt.Sprintf(`{"auths": {%q: {"auth": %q}}}`, key, base64.StdEncoding.EncodeToString([]byte("mia:"+password)))
	}
	right, wrong := stored(s.host, "secret"), stored(s.host, "guess")
	for name, c := range map[string]struct {
		files map[string]string // in $HOME
		env   map[string]string // values are below $HOME
		err   string
	}{
		"none":                       {nil, nil, "has no site/compute, or not without a login: check the name, or run podman login " + s.host},
		"docker login":               {map[string]string{".docker/config.json": right}, nil, ""},
		"DOCKER_CONFIG":              {map[string]string{"d/config.json": right}, map[string]string{"DOCKER_CONFIG": "d"}, ""},
		"podman login":               {map[string]string{"run/containers/auth.json": right}, map[string]string{"XDG_RUNTIME_DIR": "run"}, ""},
		"podman beside docker":       {map[string]string{"run/containers/auth.json": right, ".docker/config.json": stored("other", "x")}, map[string]string{"XDG_RUNTIME_DIR": "run"}, ""},
		"REGISTRY_AUTH_FILE":         {map[string]string{"a.json": right, ".docker/config.json": wrong}, map[string]string{"REGISTRY_AUTH_FILE": "a.json"}, ""},
		"for a part of the registry": {map[string]string{".config/containers/auth.json": stored(s.host+"/site", "secret")}, nil, ""},
		"a credential helper":        {map[string]string{".docker/config.json": fmt.Sprintf(`{"credHelpers": {%q: "site"}}`, s.host)}, nil, ""},
		"a missing helper":           {map[string]string{".docker/config.json": `{"credsStore": "none"}`}, nil, "config.json: error getting credentials"},
		"a wrong password":           {map[string]string{".docker/config.json": wrong}, nil, "rejects the login of user mia in HOME/.docker/config.json for site/compute: run podman login " + s.host + " again"},
		"a damaged file":             {map[string]string{".docker/config.json": "{"}, nil, "login file HOME/.docker/config.json: "},
	} {
		for kind, token := range map[string]bool{"password": false, "token": true} {
			t.Run(name+" for a "+kind, func(t *testing.T) {
				home := t.TempDir()
				for _, unset := range []string{"DOCKER_CONFIG", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "REGISTRY_AUTH_FILE"} {
					t.Setenv(unset, "")
				}
				t.Setenv("HOME", home)
				for name, value := range c.env {
					t.Setenv(name, filepath.Join(home, value))
				}
				for file, text := range c.files {
					write(t, filepath.Join(home, file), text, 0o600)
				}
				write(t, filepath.Join(home, "bin/docker-credential-site"), "#!/bin/sh\nread host\necho '{\"Username\": \"mia\", \"Secret\": \"secret\"}'\n", 0o700)
				t.Setenv("PATH", filepath.Join(home, "bin")+":"+os.Getenv("PATH"))
				s.set(withLogin(s.host, token))
				tree, _, err := pull(t, s.host+"/site/compute:9", Options{PlainHTTP: true})
				if c.err != "" {
					wantOneLine(t, err, strings.ReplaceAll(c.err, "HOME", home))
					return
				}
				must(t, err)
				wantFiles(t, tree, linkedFiles...)
			})
		}
	}
}

func write(t testing.TB, name, text string, mode os.FileMode) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o700))
	must(t, os.WriteFile(name, []byte(text), mode))
}
