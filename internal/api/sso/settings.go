package sso

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// The defaults of Settings, and the longest life of a login. The provider is not asked again during that time.
const (
	DefaultNameClaim   = "email"
	DefaultGroupsClaim = "groups"
	DefaultLife        = 12 * time.Hour
	maxLife            = 7 * 24 * time.Hour
)

// Settings change a fleet.SSOProvider. With an Issuer, the fields that are not set get their defaults, so that a secret
// never goes to another provider. Without one, they keep their values.
type Settings struct {
	Issuer       string        `json:"issuer,omitempty"`
	ClientID     string        `json:"client_id,omitempty"`
	ClientSecret string        `json:"client_secret,omitempty"`
	CA           string        `json:"ca,omitempty"`     // PEM; default: the system's CAs
	Scopes       []string      `json:"scopes,omitempty"` // default: profile, email, and groups if offered
	NameClaim    string        `json:"name_claim,omitempty"`
	GroupsClaim  string        `json:"groups_claim,omitempty"`
	Life         time.Duration `json:"life_ns,omitempty"` // how long a login lasts

	// The client for the device flow. If its id is given without a secret, it has none.
	DeviceClientID     string `json:"device_client_id,omitempty"`
	DeviceClientSecret string `json:"device_client_secret,omitempty"`
	NoDeviceClient     bool   `json:"no_device_client,omitempty"` // the device flow uses the usual client again
}

// Configure returns the provider that s makes of p, which may be zero. It sends no request.
func (c *Client) Configure(p fleet.SSOProvider, s Settings) (fleet.SSOProvider, error) {
	if s.Issuer != "" {
		p = fleet.SSOProvider{Issuer: s.Issuer}
	}
	p.ClientID = cmp.Or(s.ClientID, p.ClientID)
	if s.DeviceClientID != "" || s.NoDeviceClient {
		p.DeviceClientID, p.DeviceSealed = s.DeviceClientID, nil
	}
	p.CA = cmp.Or(s.CA, p.CA)
	p.NameClaim = cmp.Or(s.NameClaim, p.NameClaim, DefaultNameClaim)
	p.GroupsClaim = cmp.Or(s.GroupsClaim, p.GroupsClaim, DefaultGroupsClaim)
	p.Life = cmp.Or(s.Life, p.Life, DefaultLife)
	if len(s.Scopes) > 0 {
		p.Scopes = strings.Fields(strings.Join(s.Scopes, " "))
	}
	err := checkSettings(p, s)
	if err != nil {
		return p, fmt.Errorf("%w %w", fleet.ErrInvalid, err)
	}
	if s.ClientSecret != "" {
		if p.Sealed, err = c.sealSecret(p, s.ClientSecret); err != nil {
			return p, err
		}
	}
	if s.DeviceClientSecret != "" {
		p.DeviceSealed, err = c.sealSecret(p, s.DeviceClientSecret)
	}
	return p, err
}

// checkSettings checks a provider, and the settings that have made it.
func checkSettings(p fleet.SSOProvider, s Settings) error {
	switch {
	case !isHTTPS(p.Issuer) || strings.ContainsAny(p.Issuer, "?#"):
		return errors.New("issuer: want the provider's URL, such as https://id.example.org/realms/hpc")
	case p.ClientID == "":
		return errors.New("client: add --client-id with the id that the provider has for Samara")
	case s.NoDeviceClient && (s.DeviceClientID != "" || s.DeviceClientSecret != ""):
		return errors.New("device client: leave out either --no-device-client, or its id and its secret")
	case s.DeviceClientSecret != "" && p.DeviceClientID == "":
		return errors.New("device client: add --device-client-id with the id of the client that has this secret")
	case p.Life < time.Minute || p.Life > maxLife:
		return fmt.Errorf("lifetime %s of a login: want a minute to %d days", p.Life, maxLife/(24*time.Hour))
	case strings.Contains(p.CA, "PRIVATE KEY"): // viewers read the CA
		return errors.New("CA: it has a private key; want only certificates")
	case p.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(p.CA)):
		return errors.New("CA: want certificates in PEM")
	}
	return nil
}

// aboutSecret, followed by the issuer, is the purpose for which the secrets of clients are sealed.
const aboutSecret = "client secret of "

func (c *Client) sealSecret(p fleet.SSOProvider, secret string) (fleet.Secret, error) {
	key, err := c.sealKey()
	if err != nil {
		return nil, err
	}
	return sealing.Seal(key, []byte(secret), aboutSecret+p.Issuer)
}

// Secret decrypts the secret of one of a provider's clients. It returns "" if the client has none.
func (c *Client) Secret(p fleet.SSOProvider, sealed fleet.Secret) (string, error) {
	if len(sealed) == 0 {
		return "", nil
	}
	key, err := c.sealKey()
	if err != nil {
		return "", err
	}
	secret, err := sealing.Unseal(key, sealed, aboutSecret+p.Issuer)
	return string(secret), err
}

// Check fetches the provider's discovery document, and returns warnings about it.
func (c *Client) Check(ctx context.Context, p fleet.SSOProvider) (warnings []string, err error) {
	ctx, cancel, err := c.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer cancel()
	m, err := discover(ctx, p.Issuer)
	if err != nil {
		reason, advice := quote(err.Error()), "check the URL, and that the controllers can reach it"
		if other, ok := errors.AsType[*oidc.IssuerMismatchError](err); ok {
			reason, advice = "the provider calls itself "+quote(other.Discovered), "give exactly that URL"
		} else if errors.As(err, new(x509.UnknownAuthorityError)) {
			advice = "add --ca-file with the provider's CA"
		}
		return nil, fmt.Errorf("%w issuer %s: %s; %s", fleet.ErrInvalid, p.Issuer, reason, advice)
	}
	if m.DeviceAuthURL == "" {
		warnings = append(warnings, "the provider offers no device flow, so people can log in only to the dashboard")
	}
	for _, scope := range p.Scopes {
		if len(m.Scopes) > 0 && !slices.Contains(m.Scopes, scope) {
			warnings = append(warnings, fmt.Sprintf("the provider does not list the scope %q", scope))
		}
	}
	return warnings, nil
}
