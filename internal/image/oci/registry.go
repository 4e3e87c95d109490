package oci

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A puller downloads one image.
type puller struct {
	Options
	ref       name.Reference
	login     login
	transport http.RoundTripper // with the login
	anonymous http.RoundTripper // without it
	reporting sync.Mutex        // held during Progress and Warn

	backoff  retry.Backoff
	attempts int           // without any progress
	idle     time.Duration // after which a connection without data is given up
}

// Pull returns the root filesystem of an image in a registry, such as "debian", "ghcr.io/site/compute:9" or "host:5000/name@sha256:…",
// and the image's name with the digest of its manifest. It keeps the layers in the cache for a week: a further call downloads only what is
// missing there, also of a layer.
func Pull(ctx context.Context, image string, o Options) (*rootfs.Tree, string, error) {
	p := puller{Options: o, backoff: retry.Backoff{Base: time.Second, Max: 10 * time.Second}, attempts: 4, idle: time.Minute}
	return p.pull(ctx, image)
}

func (p *puller) pull(ctx context.Context, image string) (*rootfs.Tree, string, error) {
	var options []name.Option
	if p.PlainHTTP {
		options = append(options, name.Insecure)
	}
	ref, err := name.ParseReference(image, options...)
	if err != nil {
		return nil, "", fmt.Errorf("this is no name of an image, such as ghcr.io/site/compute:9: %w", err)
	}
	p.ref = ref
	m, digest, err := p.manifest(ctx)
	if err != nil {
		return nil, "", p.explain(ctx, err)
	}
	tree, err := p.layers(ctx, m.Layers)
	image, _, _ = strings.Cut(image, "@")
	return tree, image + "@" + digest.String(), err
}

func (p *puller) progress(step string, done, total int64) {
	p.reporting.Lock()
	defer p.reporting.Unlock()
	if p.Progress != nil {
		p.Progress(step, done, total)
	}
}

func (p *puller) warn(text string) {
	p.reporting.Lock()
	defer p.reporting.Unlock()
	if p.Warn != nil {
		p.Warn(text)
	}
}

// manifest logs in, and returns the manifest of the image with its digest.
func (p *puller) manifest(ctx context.Context) (m v1.Manifest, digest v1.Hash, err error) {
	repo := p.ref.Context()
	if p.login, err = findLogin(repo); err != nil {
		return m, digest, err
	}
	base := remote.DefaultTransport.(*http.Transport).Clone()
	base.ResponseHeaderTimeout = p.idle
	tls := &tlsOnly{RoundTripper: base, plain: p.PlainHTTP}
	p.anonymous = &retryTransport{
		RoundTripper: transport.NewRetry(tls), backoff: p.backoff, attempts: p.attempts, idle: p.idle, warn: p.warn,
	}
	scopes := []string{p.ref.Scope(transport.PullScope)}
	p.transport, err = transport.NewWithContext(ctx, repo.Registry, p.login.Authenticator, p.anonymous, scopes)
	if errors.Is(err, errPlainHTTP) && tls.reason() != nil {
		return m, digest, tls.reason()
	}
	if err != nil {
		return m, digest, err
	}
	top, err := remote.Get(p.ref, p.options(ctx)...)
	if err != nil {
		return m, digest, err
	}
	digest = top.Digest
	m, err = p.findManifest(top.Manifest, func(d v1.Descriptor) ([]byte, error) {
		ref := repo.Digest(d.Digest.String())
		if !d.MediaType.IsImage() && !d.MediaType.IsIndex() {
			return p.document(ctx, ref)
		}
		digest = d.Digest
		found, err := remote.Get(ref, p.options(ctx)...)
		if err != nil {
			return nil, err
		}
		return found.Manifest, nil
	})
	return m, digest, err
}

func (p *puller) options(ctx context.Context) []remote.Option {
	return []remote.Option{remote.WithContext(ctx), remote.WithTransport(p.transport)}
}

// document returns a small blob.
func (p *puller) document(ctx context.Context, ref name.Digest) ([]byte, error) {
	blob, err := remote.Layer(ref, p.options(ctx)...)
	if err != nil {
		return nil, err
	}
	r, err := blob.Compressed()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, maxDocument))
}

// errPlainHTTP means that a request would not be encrypted.
var errPlainHTTP = errors.New("plain HTTP")

// A tlsOnly transport rejects requests without TLS, unless plain is set. The registry client tries them by itself for private addresses.
type tlsOnly struct {
	http.RoundTripper
	plain bool

	mu  sync.Mutex
	err error // of the last request with TLS
}

func (t *tlsOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		if !t.plain {
			return nil, errPlainHTTP
		}
		return t.RoundTripper.RoundTrip(r)
	}
	resp, err := t.RoundTripper.RoundTrip(r)
	if err != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.err = err
	}
	return resp, err
}

// reason returns why TLS failed.
func (t *tlsOnly) reason() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

// explain adds the fix to an error of the registry.
func (p *puller) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	repo := p.ref.Context()
	host := repo.RegistryStr()
	if host == name.DefaultRegistry {
		host = "docker.io"
	}
	var noTLS tls.RecordHeaderError
	var certificate *tls.CertificateVerificationError
	var answer *transport.Error
	var busy *busyError
	switch { // the first request may be sent with and without TLS, and err then has both failures
	case errors.As(err, &busy):
		return busy
	case errors.As(err, &answer):
	case errors.As(err, &noTLS) && !p.PlainHTTP, errors.Is(err, errPlainHTTP): // the latter after a redirection
		return fmt.Errorf("registry %s does not use TLS: add --plain-http if nobody can change what travels between it and this machine", host)
	case errors.As(err, &certificate):
		return fmt.Errorf("registry %s: %w: install the certificate of its authority on this machine (SSL_CERT_FILE=FILE tries it)", host, err)
	default:
		return fmt.Errorf("registry %s: %w", host, err)
	}
	switch code := answer.StatusCode; {
	case (code == http.StatusUnauthorized || code == http.StatusForbidden) && p.login.file == "":
		return fmt.Errorf("registry %s has no %s, or not without a login: check the name, or run podman login %s", host, repo.RepositoryStr(), host)
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return fmt.Errorf("registry %s rejects the login of user %s in %s for %s: run podman login %s again", host, p.login.user, p.login.file, repo.RepositoryStr(), host)
	case code == http.StatusNotFound && strings.Contains(answer.Request.URL.Path, "/blobs/"):
		return fmt.Errorf("registry %s has lost a part of the image: push it again", host)
	case code == http.StatusNotFound && p.transport == nil: // before the login
		return fmt.Errorf("%s is no registry: %s answers %s", host, answer.Request.URL.Path, status(code))
	case code == http.StatusNotFound:
		return p.explainNotFound(ctx, host)
	case code == http.StatusTooManyRequests:
		return fmt.Errorf("registry %s answers no more requests for now: try again later, or run podman login %s for a higher limit", host, host)
	case temporary(code):
		return fmt.Errorf("registry %s answers %s: try again later", host, status(code))
	}
	return fmt.Errorf("registry %s: %w", host, answer)
}

// explainNotFound returns an error with the tags that exist.
func (p *puller) explainNotFound(ctx context.Context, host string) error {
	const most = 10
	repo := p.ref.Context()
	tags, err := remote.List(repo, p.options(ctx)...)
	if err != nil || len(tags) == 0 {
		return fmt.Errorf("registry %s has no %s: check the name", host, repo.RepositoryStr())
	}
	some := ""
	if len(tags) > most {
		some, tags = "for example ", tags[len(tags)-most:]
	}
	return fmt.Errorf("%s has no %s; it has %s%s", repo.RepositoryStr(), p.ref.Identifier(), some, strings.Join(tags, ", "))
}
