//go:build system

package ha

import (
	"archive/tar"
	"compress/gzip"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/pprof/profile"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/oidc"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// untar returns the files of a tar archive by their names.
func untar(t *testing.T, r io.Reader) map[string]string {
	t.Helper()
	files, archive := map[string]string{}, tar.NewReader(r)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		must(t, err)
		content, err := io.ReadAll(archive)
		must(t, err)
		files[header.Name] = string(content)
	}
}

// bundle runs samara support-bundle, and returns its files by their names below the archive's folder.
func (h *head) bundle(t *testing.T, args ...string) map[string]string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "bundle.tar.gz")
	h.samara(t, append([]string{"support-bundle", "--file", name}, args...)...)
	compressed, err := os.ReadFile(name)
	must(t, err)
	return bundleFiles(t, string(compressed))
}

func bundleFiles(t *testing.T, archive string) map[string]string {
	t.Helper()
	plain, err := gzip.NewReader(strings.NewReader(archive))
	must(t, err)
	files := map[string]string{}
	for name, content := range untar(t, plain) {
		_, below, _ := strings.Cut(name, "/")
		files[below] = content
	}
	return files
}

// plantSecrets gives the cluster a secret of every kind, and returns them by kind. The node n1 has most of them.
func plantSecrets(t *testing.T, h *head, dir string) map[string]string {
	t.Helper()
	secrets := map[string]string{}
	plant := func(kind string) string {
		secrets[kind] = fmt.Sprintf("Zq%dplanted", 100+len(secrets))
		return secrets[kind]
	}
	file := func(content string) string {
		name := filepath.Join(dir, fmt.Sprint("secret", len(secrets)))
		must(t, os.WriteFile(name, []byte(content), 0o600))
		return name
	}
	h.samara(t, "profile", "add", "bmcs", "--bmc-password", plant("the BMC password of a profile"))
	replaced := plant("a replaced BMC password")
	h.samara(t, "node", "add", "spare", "--bmc-password", replaced, "-m", "its BMC has "+replaced)
	h.samara(t, "node", "set", "spare", "--bmc-password", plant("the BMC password of a node"))
	h.samara(t, "secret", "set", "/etc/sssd.conf", file("[ldap]\nauthtok = "+plant("a replaced secret file")+"\n"))
	h.samara(t, "secret", "set", "/etc/sssd.conf", file("[ldap]\nauthtok = "+plant("a secret file")+"\n"))
	for _, kind := range []string{"a replaced secret of a node", "the secret of a node"} {
		h.samara(t, "secret", "set", "/etc/own.key", file(plant(kind)), "--nodes", "n1")
	}
	secrets["a signing key"] = base64.StdEncoding.EncodeToString([]byte("the-key-that-signs-messages"))
	nobody := lab.OwnAddress.String() + ":9"
	h.samara(t, "webhook", "add", "chat", "http://"+nobody+"/"+plant("the URL of a webhook"),
		"--signing-key-file", file(secrets["a signing key"]), "--token-file", file(plant("the token of a webhook")))
	h.samara(t, "webhook", "add", "pager", "http://me:"+plant("the password of a webhook")+"@"+nobody+"/")
	secrets["a password's hash"] = "$6$salt$Zq0hashedhashedhashed"
	h.samara(t, "node", "set", "n1",
		"--tag", "license="+plant("a tag"),
		"--interface-tag", "psk="+plant("the tag of an interface"),
		"--bmc-tag", "snmp="+plant("the tag of a BMC"),
		"--resource", `app={"join": ["`+plant("a resource")+`"]}`,
		"--resource", `localusers=[{"name": "mia", "uid": 2000, "password": "`+secrets["a password's hash"]+`"}]`,
		"--check", "api=curl -u me:"+plant("the argument of a check")+" api.example",
		"--drain", "drain --as "+plant("the argument of drain"))
	h.samara(t, "profile", "set", "bmcs", "--tag", "otp="+plant("the tag of a profile"))
	h.samara(t, "node", "set", "spare", "--asset-key", plant("an asset key"))

	var provider *oidc.Provider
	var apiServer *httptest.Server
	must(t, h.Host.Do(func() error {
		provider = oidc.Start(t, nil)
		apiServer = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "{}")
		}))
		return nil
	}))
	t.Cleanup(apiServer.Close)
	ca := filepath.Join(dir, "ca.crt") // all servers of httptest have the same certificate
	must(t, os.WriteFile(ca, []byte(provider.CA), 0o600))
	h.samara(t, "sso", "set", provider.URL, "--ca-file", ca, "--client-id", oidc.ClientID,
		"--client-secret-file", file(plant("the client secret of single sign-on")),
		"--device-client-id", "cli", "--device-client-secret-file", file(plant("the secret of the device client")))
	h.samara(t, "kubernetes", "set", apiServer.URL, "--ca-file", ca,
		"--token-file", file(plant("the token of Kubernetes")))
	return secrets
}

// ownKeys returns the secrets that Samara has made, and one in an overlay. No node can print them.
func ownKeys(t *testing.T, h *head, dir string) map[string]string {
	t.Helper()
	keys := map[string]string{"the file of an overlay": "Zq0overlay", "a kernel argument": "Zq0argument"}
	content := filepath.Join(dir, "motd")
	must(t, os.WriteFile(content, []byte(keys["the file of an overlay"]), 0o600))
	h.samara(t, "overlay", "create", "site")
	h.samara(t, "overlay", "import", content, "site", "/etc/motd")
	h.samara(t, "node", "set", "n1", "--kernel-arg", "rd.iscsi.password="+keys["a kernel argument"])

	token := h.token(t)
	keys["a join token"] = token[len(token)-32:]
	var link api.Link
	must(t, h.Ask(t.Context(), &link, "dashboard"))
	keys["a link to the dashboard"] = link.URL[len(link.URL)-32:]
	backup := untar(t, strings.NewReader(h.samara(t, "backup", "-")))
	keys["the seal key"] = backup["seal.key"]
	for line := range strings.Lines(backup["state.json"]) {
		var item struct{ Cluster *fleet.Cluster }
		if json.Unmarshal([]byte(line), &item) == nil && item.Cluster != nil {
			keys["the CA's key"], keys["the gossip key"] = string(item.Cluster.CAKey), string(item.Cluster.MeshKey)
			keys["the key of machine IDs"] = string(item.Cluster.IDKey)
			keys["the seed of host keys"] = string(item.Cluster.HostKeySeed)
		}
	}
	if keys["the seal key"] == "" || keys["the gossip key"] == "" {
		t.Fatalf("the backup lacks the cluster's keys; its state begins with %.300s", backup["state.json"])
	}
	return keys
}

func TestSupportBundleHasWhatAReportNeedsAndNoSecret(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-support")
	heads := s.form(t, 3)
	first := heads[0]
	rack, err := s.network.AddRack(1)
	must(t, err)
	m, err := rack.AddNode(1)
	must(t, err)
	image := filepath.Join(s.dir, "good.tar")
	must(t, swarmlab.WriteRootfs(image, 1<<10, 1))
	first.samara(t, "image", "import", image, "good")
	first.samara(t, "node", "add", "n1", "--mac", m.MAC, "--ip", m.Address.String(), "--image", "good")
	boot := bootOnce(t, m, heads, "n1", "")

	l, err := s.network.Listen(netip.AddrPortFrom(lab.OwnAddress, 8443))
	must(t, err)
	modern := redfish.Start(l)
	defer modern.Close()
	modern.Resources[modern.System]["Oem"] = redfish.Object{"SetupPassword": "Zq0answer"}
	var conn *net.UDPConn
	must(t, s.network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: lab.OwnAddress.AsSlice(), Port: 623})
		return err
	}))
	old, err := ipmi.StartAs(conn, personality.OpenBMC)
	must(t, err)
	defer old.Close()
	first.samara(t, "node", "add", "b1", "--mac", redfish.MAC, "--bmc-address", lab.OwnAddress.String(),
		"--bmc-user", "admin", "--bmc-password", "secret",
		"--bmc-driver", "redfish", "--bmc-port", "8443", "--bmc-certificate", modern.Fingerprint())

	secrets := plantSecrets(t, first, s.dir)
	line := uint64(0)
	for kind, secret := range secrets {
		line++
		sendLine(t, boot, heads[line%3], line, "a program prints "+secret+" which is "+kind)
	}
	secrets["the answer of a BMC"] = "Zq0answer"
	for kind, key := range ownKeys(t, first, s.dir) {
		secrets[kind] = key
	}

	whole(t, heads...)
	files := heads[1].bundle(t, "n1,b1", "--bmc", "--pprof", "1s")
	unpackProfiles(t, files, heads...)
	for name, content := range files {
		for kind, secret := range secrets {
			for _, form := range []string{
				secret, hex.EncodeToString([]byte(secret)), base64.RawStdEncoding.EncodeToString([]byte(secret)),
			} {
				if strings.Contains(content, form) {
					t.Errorf("%s has %s, as %q", name, kind, form)
				}
			}
		}
	}
	wantFiles(t, files, map[string]string{
		"client.json":            `"version"`,
		"status.json":            heads[2].Host.ID,
		"configuration.json":     `"license": "[removed]"`,
		"events.json":            "add image good",
		"maintenance.json":       "[]",
		"operations.json":        "[]",
		"images.json":            `"good"`,
		"nodes/n1/timeline.json": boot.Manifest.BootID,
		"nodes/n1/explain.json":  "rd.iscsi.password=[removed]",
		"nodes/n1/log-" + boot.Manifest.BootID + ".json": "a program prints [removed] which is a tag",
		"nodes/b1/bmc.json":                        `"SetupPassword": "[removed]"`,
		"controllers/" + heads[0].Host.ID + ".log": "msg=serving",
		"controllers/" + heads[2].Host.ID + ".log": "msg=serving",
	})

	first.samara(t, "node", "set", "b1", "--bmc-driver", "lanplus", "--bmc-port", "623")
	wantFiles(t, first.bundle(t, "b1", "--bmc"), map[string]string{"nodes/b1/bmc.json": "Get Device ID"})

	piped := first.samara(t, "support-bundle", "--file", "-")
	wantFiles(t, bundleFiles(t, piped), map[string]string{"status.json": first.Host.ID})

	operator := filepath.Join(s.dir, "otto")
	first.samara(t, "user", "add", "otto", "--role", "operator", "--dir", operator)
	first.refused(t, 1, []string{"admin"},
		"support-bundle", "--server", first.Host.Address.String(), "--identity", operator)
	first.refused(t, 2, []string{"--bmc needs the nodes"}, "support-bundle", "--bmc")
	for _, duration := range []string{"0s", "-1s", "61s"} {
		first.refused(t, 2, []string{"want 1s to 1m"}, "support-bundle", "--pprof="+duration)
	}

	heads[1].Kill()
	heads[2].Kill()
	eventually(t, "the loss of the quorum", func() (bool, string) {
		status := first.status(t)
		return !status.Quorum, fmt.Sprint(status.Controllers)
	})
	files = first.bundle(t, "--pprof", "1s")
	unpackProfiles(t, files, first)
	wantFiles(t, files, map[string]string{"missing.txt": "the profiles of controller " + heads[1].Host.ID})
	wantFiles(t, files, map[string]string{
		"configuration.json":     `"b1"`,
		"nodes/n1/timeline.json": boot.Manifest.BootID,
		"missing.txt":            "the log of controller " + heads[2].Host.ID,
	})
	wantFiles(t, heads[2].bundle(t), map[string]string{
		"host/kernel.txt":  "Linux",
		"host/doctor.json": `"findings"`,
		"missing.txt":      "no controller is running",
	})
	wantFiles(t, heads[2].bundle(t, "--pprof", "1s"), map[string]string{"missing.txt": "ask another with --server"})
}

// unpackProfiles fails unless the parser of go tool pprof reads the profiles of some controllers, and finds the names
// of functions in them. It replaces each file by its uncompressed bytes, so that they can be searched.
func unpackProfiles(t *testing.T, files map[string]string, heads ...*head) {
	t.Helper()
	for _, h := range heads {
		for kind, want := range map[string]string{
			"cpu": "cpu/nanoseconds", "heap": "inuse_space", "goroutine": "internal/api.(*Server).serve",
		} {
			name := "controllers/" + h.Host.ID + "." + kind + ".pprof"
			p, err := profile.ParseData([]byte(files[name]))
			if err != nil || !strings.Contains(p.String(), want) {
				t.Fatalf("%s: got %v, %v; want %q in it\nmissing.txt: %s", name, p, err, want, files["missing.txt"])
			}
			plain, err := gzip.NewReader(strings.NewReader(files[name]))
			must(t, err)
			content, err := io.ReadAll(plain)
			must(t, err)
			files[name] = string(content)
		}
	}
}

// wantFiles fails unless each of the files has its text.
func wantFiles(t *testing.T, files, want map[string]string) {
	t.Helper()
	for name, text := range want {
		if !strings.Contains(files[name], text) {
			t.Errorf("%s lacks %q: %.2000s\nmissing.txt: %s", name, text, files[name], files["missing.txt"])
		}
	}
}
