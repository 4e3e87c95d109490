package kubernetes

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/kubetags"
)

func kubeletOf(name string) pkix.Name {
	return pkix.Name{CommonName: fleet.KubeletUserPrefix + name, Organization: []string{fleet.KubeletGroup}}
}

func newRequest(t *testing.T, template x509.CertificateRequest) fleet.KubeletRequest {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &template, key)
	if err != nil {
		t.Fatal(err)
	}
	return fleet.KubeletRequest{CSR: der}
}

const (
	getConfig      = "GET /api/v1/namespaces/kube-system/configmaps/" + kubeletConfig
	createRequest  = "POST " + requestsPath
	approveRequest = "PUT " + requestsPath + "/samara-n1/approval"
	getRequest     = "GET " + requestsPath + "/samara-n1"
	deleteRequest  = "DELETE " + requestsPath + "/samara-n1"
)

// signing returns the script of a cluster that signs any request at the second look, with some changes.
func signing(changes script) script {
	s := script{
		getConfig:      {`200 {"data": {"kubelet": "config"}}`},
		createRequest:  {`201 {"metadata": {"uid": "u1"}}`},
		approveRequest: {"200 {}"},
		getRequest: {`200 {"status": {"conditions": [{"type": "Approved"}]}}`,
			`200 {"status": {"certificate": "UEVN"}}`},
		deleteRequest: {"200 {}"},
	}
	maps.Copy(s, changes)
	return s
}

func TestNodeGetsACertificateForItsOwnNameAlone(t *testing.T) {
	own := kubeletOf("n1")
	with := func(edit func(*x509.CertificateRequest)) fleet.KubeletRequest {
		r := x509.CertificateRequest{Subject: own}
		edit(&r)
		return newRequest(t, r)
	}
	inGroups := func(groups ...string) fleet.KubeletRequest {
		return with(func(r *x509.CertificateRequest) { r.Subject.Organization = groups })
	}
	commonName := []int{2, 5, 4, 3}
	twoNames := with(func(r *x509.CertificateRequest) {
		r.Subject.ExtraNames = []pkix.AttributeTypeAndValue{
			{Type: commonName, Value: kubeletOf("n2").CommonName}, {Type: commonName, Value: own.CommonName},
		}
	})
	unsigned := inGroups(fleet.KubeletGroup)
	unsigned.CSR[len(unsigned.CSR)-1]++
	for name, c := range map[string]struct {
		request fleet.KubeletRequest
		want    error
	}{
		"its own":        {inGroups(fleet.KubeletGroup), nil},
		"another node":   {newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n2")}), fleet.ErrForbidden},
		"a longer name":  {newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n10")}), fleet.ErrForbidden},
		"two names":      {twoNames, fleet.ErrForbidden},
		"another group":  {inGroups("system:masters"), fleet.ErrForbidden},
		"a second group": {inGroups(fleet.KubeletGroup, "system:masters"), fleet.ErrForbidden},
		"no group":       {inGroups(), fleet.ErrForbidden},
		"a third field": {
			with(func(r *x509.CertificateRequest) { r.Subject.SerialNumber = "1" }), fleet.ErrForbidden,
		},
		"an extension":    {with(func(r *x509.CertificateRequest) { r.DNSNames = []string{"n1"} }), fleet.ErrForbidden},
		"a bad signature": {unsigned, fleet.ErrInvalid},
		"no request":      {fleet.KubeletRequest{}, fleet.ErrInvalid},
	} {
		play(t, name, signing(nil), func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			_, err := cluster.Join(t.Context(), "n1", c.request)
			if !errors.Is(err, c.want) || (api.asked == nil) != (c.want != nil) {
				t.Errorf("got %v after the requests %q, want %v", err, api.asked, c.want)
			}
		})
	}
}

func TestRequestIsApprovedForTheSignerOfKubeletsAndThenDeleted(t *testing.T) {
	play(t, "twice", signing(nil), func(t *testing.T, c *Cluster, api *scriptedAPI) {
		k, _ := c.state().Kubernetes()
		want := fleet.KubeletCredentials{Server: k.Server, CA: k.CA, Certificate: "PEM", Config: "config"}
		for range 2 {
			got, err := c.Join(t.Context(), "n1", newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n1")}))
			if err != nil || got != want {
				t.Fatalf("got %+v, %v, want %+v", got, err, want)
			}
		}
		for method, parts := range map[string][]string{
			"POST": {
				`"name":"samara-n1"`, `"signerName":"` + kubeletSigner, `"usages":["digital signature","client auth"]`,
			},
			"PUT":    {`"type":"Approved","status":"True"`},
			"DELETE": {`{"preconditions":{"uid":"u1"}}`},
		} {
			for _, part := range parts {
				if got := api.requests(method); len(got) != 2 || !strings.Contains(got[0], part) {
					t.Errorf("%s: got %q, want two with %s", method, got, part)
				}
			}
		}
	})
}

func TestJoinFollowsTheAnswersOfTheCluster(t *testing.T) {
	const controlPlane = `200 {"metadata": {"labels": {"` + kubetags.ControlPlaneLabel + `": ""}}}`
	marked := func(kind string) script {
		return script{getRequest: {`200 {"status": {"conditions": [{"type": "` + kind + `", "reason": "Policy"}]}}`}}
	}
	for name, c := range map[string]struct {
		changes   script
		want      string
		approvals int
	}{
		"its Node exists":             {script{getN1: {"200 {}"}}, "<nil>", 1},
		"a Node of the control plane": {script{getN1: {controlPlane}}, "belongs to the control plane", 0},
		"the Node cannot be read":     {script{getN1: {"500 no storage"}}, "no storage", 0},
		"no configuration":            {script{getConfig: nil}, "lacks the ConfigMap", 0},
		"an empty configuration":      {script{getConfig: {"200 {}"}}, "lacks the ConfigMap", 0},
		"a closed configuration":      {script{getConfig: {"403 closed"}}, "closed", 0},
		"a request that was left":     {script{createRequest: {"409 exists", "201 {}"}}, "<nil>", 1},
		"one that cannot be deleted": {
			script{createRequest: {"409 exists", "201 {}"}, deleteRequest: {"403 kept"}}, "kept", 0,
		},
		"a faster approver":      {script{approveRequest: {"409 changed"}}, "<nil>", 1},
		"no right to approve":    {script{approveRequest: {"403 not you"}}, "not you", 1},
		"a request that is gone": {script{getRequest: nil}, "not found", 1},
		"a denial":               {marked("Denied"), `marked Denied: "Policy"`, 1},
		"a failure":              {marked("Failed"), `marked Failed: "Policy"`, 1},
		"no signer":              {marked("Approved"), "nobody signs it", 1},
	} {
		play(t, name, signing(c.changes), func(t *testing.T, cluster *Cluster, api *scriptedAPI) {
			_, err := cluster.Join(t.Context(), "n1", newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n1")}))
			checkOutcome(t, err, c.want)
			if got := api.requests("PUT"); len(got) != c.approvals ||
				err != nil && !errors.Is(err, fleet.ErrUnavailable) {
				t.Errorf("got %v after %d approvals, want %d, and no error but ErrUnavailable", err, len(got),
					c.approvals)
			}
		})
	}
}

func TestServingCertificatesThatNeedAnApprovalAreAWarning(t *testing.T) {
	config := func(text string) []string { return []string{fmt.Sprintf(`200 {"data": {"kubelet": %q}}`, text)} }
	for name, c := range map[string]struct {
		answers []string
		warns   bool
	}{
		"in YAML":          {config("kind: KubeletConfiguration\nserverTLSBootstrap: true\n"), true},
		"in JSON":          {config(`{"serverTLSBootstrap":true}`), true},
		"in YAML 1.1":      {config("serverTLSBootstrap: yes"), true},
		"switched off":     {config("serverTLSBootstrap: false"), false},
		"in a comment":     {config("rotateCertificates: true\n# serverTLSBootstrap: true"), false},
		"no ConfigMap":     {nil, false},
		"no right to read": {[]string{"403 closed"}, false},
	} {
		answers := script{getConfig: c.answers, postReview: {"201 {}"}}
		play(t, name, answers, func(t *testing.T, cluster *Cluster, _ *scriptedAPI) {
			if got := cluster.Warnings(t.Context()); strings.Contains(fmt.Sprint(got), "serverTLSBootstrap") != c.warns {
				t.Errorf("got %q, want a warning: %t", got, c.warns)
			}
			got, err := cluster.client.check(t.Context())
			if err != nil || strings.Contains(fmt.Sprint(got), "serverTLSBootstrap") != c.warns {
				t.Errorf("the check of the account: got %q, %v, want a warning: %t", got, err, c.warns)
			}
		})
	}
}

func TestNodeInMaintenanceJoinsOnlyIfItHasANodeToCordon(t *testing.T) {
	for answer, want := range map[string]error{"200 {}": nil, "404 not found": fleet.ErrBusy} {
		play(t, answer, signing(script{getN1: {answer}}), func(t *testing.T, c *Cluster, _ *scriptedAPI) {
			change(t, c, fleet.StartRollout{Rollout: fleet.Rollout{
				Purpose: fleet.PurposeMaintenanceStart, Why: "fan", Stages: []fleet.Stage{fleet.StageDrain},
				Waves: [][]string{{"n1"}}, Timeout: time.Hour,
			}})
			_, err := c.Join(t.Context(), "n1", newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n1")}))
			if !errors.Is(err, want) || errors.Is(err, fleet.ErrUnavailable) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestNodeThatFindsAllPlacesTakenAsksAgain(t *testing.T) {
	play(t, "join", signing(nil), func(t *testing.T, c *Cluster, _ *scriptedAPI) {
		var release func()
		for i := range parallelRequests {
			release, _ = c.admit(t.Context(), fmt.Sprint("other", i))
		}
		request := newRequest(t, x509.CertificateRequest{Subject: kubeletOf("n1")})
		_, join := c.Join(t.Context(), "n1", request)
		if _, status := c.Status(t.Context(), "n1"); !errors.Is(join, fleet.ErrBusy) ||
			!errors.Is(status, fleet.ErrBusy) {
			t.Errorf("got %v and %v, want ErrBusy twice", join, status)
		}
		release()
		_, err := c.Join(t.Context(), "n1", request)
		checkOutcome(t, err, "<nil>")
	})
}

// silentAPI answers no request.
type silentAPI struct{}

func (silentAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestTimeThatEndsDuringARequestNamesTheSigner(t *testing.T) {
	play(t, "silent", nil, func(t *testing.T, c *Cluster, _ *scriptedAPI) {
		api, err := c.connect()
		if err != nil {
			t.Fatal(err)
		}
		api.http.Transport = silentAPI{}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := awaitCertificate(ctx, api, "/request"); !strings.Contains(fmt.Sprint(err), "nobody signs it") {
			t.Errorf("got %v, want the advice for a request that nobody signs", err)
		}
	})
}
