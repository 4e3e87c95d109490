package oci

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"golang.org/x/sys/unix"
)

// A source is a place from which a layer can be downloaded.
type source struct {
	url       string
	transport http.RoundTripper
}

// maxURLs is how many of a layer's URLs are tried.
const maxURLs = 8

// fetch completes and verifies the file of a layer. It asks the registry first, since a site's mirror may hold a layer
// whose URLs cannot be reached. Then it tries the URLs (OCI image specification, "Descriptor"), without the login.
func (p *puller) fetch(ctx context.Context, f *os.File, l v1.Descriptor, m *meter) error {
	repo := p.ref.Context()
	blob := fmt.Sprintf("%s://%s/v2/%s/blobs/%s", repo.Scheme(), repo.RegistryStr(), repo.RepositoryStr(), l.Digest)
	err := p.fetchFrom(ctx, f, l, source{blob, p.transport}, m)
	failures := []string{"the registry: " + failure(err)}
	for _, address := range l.URLs[:min(len(l.URLs), maxURLs)] {
		if err == nil || ctx.Err() != nil || errors.Is(err, unix.ENOSPC) {
			break
		}
		u, invalid := url.Parse(address)
		if invalid != nil || u.Scheme != "https" && u.Scheme != "http" {
			failures = append(failures, fmt.Sprintf("%.100q: not an HTTP address", address))
			continue
		}
		err = p.fetchFrom(ctx, f, l, source{address, p.anonymous}, m)
		// A user and a query may be secret.
		failures = append(failures, u.Scheme+"://"+u.Host+u.EscapedPath()+": "+failure(err))
	}
	switch {
	case err == nil, errors.Is(err, unix.ENOSPC):
		return err
	case ctx.Err() == nil && len(l.URLs) > 0:
		return fmt.Errorf("layer %s is kept outside the registry, and cannot be downloaded (%s): "+
			"import the image on a machine that reaches it, or push the image with this layer",
			l.Digest, strings.Join(failures, "; "))
	case errors.Is(err, errDigest):
		return fmt.Errorf("layer %s arrived with other contents: push the image again, or look for a proxy that changes it",
			l.Digest)
	}
	var had int64
	if info, err := f.Stat(); err == nil {
		had = info.Size()
	}
	return fmt.Errorf("%w (layer %s: %d of %d MB are downloaded, and the same command continues there)",
		p.explain(ctx, err), l.Digest, had/1e6, l.Size/1e6)
}

// failure says in a few words why a source did not deliver a layer.
func failure(err error) string {
	var answer *transport.Error
	var request *url.Error
	switch {
	case errors.As(err, &answer):
		return status(answer.StatusCode)
	case errors.Is(err, errPlainHTTP):
		return "no TLS, which needs --plain-http"
	case errors.Is(err, errDigest):
		return "other contents"
	case errors.As(err, &request):
		err = request.Err
	}
	return fmt.Sprint(err)
}
