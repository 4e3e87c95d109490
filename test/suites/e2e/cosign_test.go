//go:build system && long

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// signedRepository is the repository of docs/explanation/security.md.
const signedRepository = "registry.example.org/compute"

// registrySetup configures Debian's registry on the loopback interface, with a certificate that the host trusts.
const registrySetup = `echo '127.0.0.1 registry.example.org' >>/etc/hosts
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry.example.org \
	-addext subjectAltName=DNS:registry.example.org -keyout tls.key -out tls.crt
cat tls.crt >>/etc/ssl/certs/ca-certificates.crt
cat >registry.yml <<EOF
version: 0.1
storage: {filesystem: {rootdirectory: /root/registry}}
http: {addr: "127.0.0.1:443", tls: {certificate: /root/tls.crt, key: /root/tls.key}}
EOF`

// TestImportTakesTheDigestThatCosignVerified runs the commands of docs/explanation/security.md, and moves the tag to an
// unsigned image between the verification and the import. cosign and the registry have only a loopback interface.
func TestImportTakesTheDigestThatCosignVerified(t *testing.T) {
	t.Parallel()
	network, dir := lab.NetworkFor(t, "samara-cosign")
	cluster, err := network.AddCluster(1, lab.Binary(t), dir)
	if err == nil {
		err = cluster.Form(t.Context(), "cosign", "")
	}
	if err != nil {
		t.Fatal(err)
	}
	c := cluster.Controllers[0]
	packages := []string{"cosign", "docker-registry", "jq", "openssl", "skopeo"}
	h := newAdminHost(t, c, packages, "unshare", "--net")
	t.Log(h.sh(t, "dpkg-query --show cosign docker-registry"))
	h.sh(t, registrySetup)
	h.serve(t, "registry", "docker-registry serve registry.yml", "openssl s_client -connect 127.0.0.1:443")
	scripts := pageScripts(t, "explanation/security.md#Signed images")
	if len(scripts) != 2 {
		t.Fatalf("got the commands %q, want one block that verifies and one that imports", scripts)
	}
	verify, importVerified := scripts[0], scripts[1]
	wantImage := func(name, digest, origin string) {
		t.Helper()
		v, err := c.Image(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := exec.Command("unsquashfs", "-cat", c.BlobPath(v.Root), "origin").CombinedOutput()
		if err != nil || string(got) != origin || !strings.HasSuffix(v.Source, "@"+digest) {
			t.Errorf("image %s: got %q from %s (%v), want %q from %s", name, got, v.Source, err, origin, digest)
		}
	}

	signed := h.pushSmall(t, "signed")
	h.sh(t, `export COSIGN_PASSWORD=
		cosign generate-key-pair --output-key-prefix other
		cosign generate-key-pair
		cosign sign --key cosign.key --tlog-upload=false `+signedRepository+"@"+signed)
	h.wantFailure(t, strings.Replace(verify, "cosign.pub", "other.pub", 1), "no matching signatures")
	t.Log(h.sh(t, verify))

	unsigned := h.pushSmall(t, "unsigned")
	t.Log(h.sh(t, importVerified))
	wantImage("compute", signed, "signed")
	h.sh(t, "samara image import docker://"+signedRepository+":9 by-tag")
	wantImage("by-tag", unsigned, "unsigned")

	h.wantFailure(t, verify, "no signatures found")
	h.wantFailure(t, importVerified, "this is no name of an image")
	wantImage("compute", signed, "signed")

	// To reach another host, a program would have sent a DNS query or asked for a route.
	const counters = `grep -E '^(Ip|Udp):' /proc/net/snmp | while read -ra names && read -ra values; do
		for i in ${!names[@]}; do echo ${names[0]}${names[i]}=${values[i]}; done
	done | grep -E '^(Ip:OutNoRoutes|Udp:OutDatagrams)='`
	if got, want := h.sh(t, counters), "Ip:OutNoRoutes=0\nUdp:OutDatagrams=0"; got != want {
		t.Errorf("a program has tried to reach another host: got %q, want %q", got, want)
	}
}

// pushSmall points the tag of the page at the small image with a text in /origin, and returns its digest.
func (h *adminHost) pushSmall(t *testing.T, origin string) (digest string) {
	t.Helper()
	tar, err := lab.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	root, err := lab.SmallRootfs(t.Context(), tar)
	if err != nil {
		t.Fatal(err)
	}
	layer := filepath.Join(h.dir, "layer.tar")
	if out, err := exec.Command("tar", "-cf", layer, "-C", root.Dir, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return h.sh(t, fmt.Sprintf(`printf %s >origin
		tar -rf %s ./origin
		skopeo copy --quiet --digestfile digest tarball:%[2]s docker://%s:9
		cat digest`, origin, layer, signedRepository))
}
