//go:build system && long

package kubernetes

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// TestKubernetesWithFewNodes has the nodes c0000 to c0003, and c0004, which is off. Each part leaves no cordon.
func TestKubernetesWithFewNodes(t *testing.T) {
	var sick atomic.Bool
	s := newSite(t, crowd.Config{
		Nodes: 5,
		Off:   func(node int) bool { return node == 4 },
		Health: func(node int, _ fleet.ImageRef) string {
			if node == 2 && sick.Load() {
				return "health check gpus fails: 7 of 8; repair the node"
			}
			return ""
		},
	})
	s.awaitReadyNodes(t, 4)
	for _, part := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"the account has few rights, and wrong ones are named", s.accountIsChecked},
		{"nobody reads the token", s.tokenStaysSecret},
		{"a node gets a certificate for its own name alone", s.certificateIsBound},
		{"labels and taints follow the configuration", s.labelsFollow},
		{"a drain leaves some pods, and names those that it waits for", s.drainNamesPods},
		{"a drain waits for a Job, unless it may end jobs", s.jobsAreAwaited},
		{"the cordon of somebody else stays", s.foreignCordonStays},
		{"a quarantined node is cordoned", func(t *testing.T) { s.quarantineCordons(t, &sick) }},
		{"nodes that are dead or have never joined are drained", s.absentNodesAreDrained},
		{"a Node that does not get Ready fails its rollout", s.unreadyNodeFails},
		{"an outage of the API server is named, and holds operations up", s.outageIsNamed},
		{"a node is renamed in its maintenance", s.renamedNodeJoins},
		{"a node of k3s gets its token, and no certificate", s.k3sGetsNoCertificate},
	} {
		if !t.Run(part.name, part.run) {
			t.FailNow()
		}
	}
}

const tokenOfSamara = `kubectl -n kube-system get secret samara -o 'jsonpath={.data.token}' | base64 -d`

func (s *site) accountIsChecked(t *testing.T) {
	for _, request := range []string{
		"get secrets -n kube-system", "get configmaps/other -n kube-system", "delete nodes", "create nodes", "delete pods",
		"create pods", "patch pods", "approve signers/kubernetes.io/kube-apiserver-client", "patch poddisruptionbudgets",
	} {
		s.want(t, "kubectl auth can-i --as system:serviceaccount:kube-system:samara "+request, `\bno$`)
	}
	set := " | samara kubernetes set " + s.kube.Server + " --token-file - --dry-run --ca-file "
	for script, want := range map[string]string{
		"echo wrong" + set + "ca.crt":                                       "does not accept the token",
		tokenOfSamara + set + "pki/front-proxy-ca.crt":                      "is not trusted",
		tokenOfSamara + set + "pki/ca.key":                                  "want certificates in PEM",
		tokenOfSamara + strings.Replace(set, "6443", "6444", 1) + "ca.crt":  "does not answer: connection refused",
		"kubectl create token default" + set + "ca.crt":                     "may not get nodes.*token expires at",
		"kubectl create token kubelets" + set + "ca.crt":                    "may read all Secrets",
		tokenOfSamara + strings.Replace(set, "https", "http", 1) + "ca.crt": "no URL of a server",
	} {
		s.want(t, script, want)
	}
	s.sh(t, "samara kubernetes manifest --no-certificates | kubectl apply -f -")
	said := s.await(t, tokenOfSamara+set+"ca.crt", "only nodes of k3s and RKE2 can join")
	s.fixes(t, said, "samara kubernetes manifest", "COMMAND | kubectl apply -f -")
	s.await(t, tokenOfSamara+set+"ca.crt 2>&1 | grep -c 'account may'", "^0$")
}

func (s *site) tokenStaysSecret(t *testing.T) {
	token := s.sh(t, tokenOfSamara)
	s.sh(t, "samara user add eve --role operator --dir eve")
	operator := fmt.Sprintf("SAMARA_SOCKET= samara --server %s --identity eve ", s.asked.Host.Address)
	set := "kubernetes set " + s.kube.Server + " --token-file - --ca-file ca.crt"
	s.want(t, tokenOfSamara+" | "+operator+set, "not allowed")
	s.want(t, operator+"kubernetes delete --yes", "not allowed")
	s.want(t, operator+"kubernetes show", "server "+s.kube.Server+" .* state answers")
	all := s.sh(t, `samara kubernetes show -o json; samara export; samara history -o json; samara events -o json
		samara secret list; samara overlay render c0000 -o json
		samara support-bundle; tar -xOzf samara-*.tar.gz
		cat `+s.asked.Log+" "+s.asked.Dir+"/raft/raft.db")
	if strings.Contains(all, token) || strings.Contains(all, base64.StdEncoding.EncodeToString([]byte(token))) {
		t.Error("an answer, the log or the stored state has the token")
	}
}

func (s *site) certificateIsBound(t *testing.T) {
	withName, asMaster, twoNames := requestOf("c0000"), requestOf("c0000"), requestOf("c0000")
	withName.DNSNames = []string{"c0001"}
	asMaster.Subject.Organization = append(asMaster.Subject.Organization, "system:masters")
	commonName := []int{2, 5, 4, 3}
	twoNames.Subject.ExtraNames = []pkix.AttributeTypeAndValue{
		{Type: commonName, Value: "system:node:c0001"}, {Type: commonName, Value: "system:node:c0000"},
	}
	for name, r := range map[string]x509.CertificateRequest{
		"another node": requestOf("c0001"), "a DNS name": withName, "a second group": asMaster, "two names": twoNames,
	} {
		if _, _, err := requestCertificate(t.Context(), s.agent("c0000"), r); !errors.Is(err, fleet.ErrForbidden) {
			t.Errorf("a request with %s: got %v, want it forbidden", name, err)
		}
	}
	own := func() error {
		_, _, err := requestCertificate(t.Context(), s.agent("c0000"), requestOf("c0000"))
		return err
	}
	s.sh(t, "kubectl label node c0000 node-role.kubernetes.io/control-plane=")
	if err := own(); err == nil || !strings.Contains(err.Error(), "belongs to the control plane") {
		t.Errorf("a request for a Node of the control plane: got %v", err)
	}
	s.sh(t, "kubectl label node c0000 node-role.kubernetes.io/control-plane-")

	// A controller that was killed has left a request.
	left := s.sh(t, "openssl req -new -nodes -newkey rsa:2048 -keyout left.key -subj /CN=left 2>/dev/null | base64 -w0")
	s.apply(t, `{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: samara-c0000},
  spec: {signerName: example.org/none, usages: [client auth], request: `+left+`}}`)
	pair, credentials, err := requestCertificate(t.Context(), s.agent("c0000"), requestOf("c0000"))
	check(t, err)
	if !strings.Contains(credentials.Config, "kind: KubeletConfiguration") {
		t.Errorf("the configuration of the kubelet is %q", credentials.Config)
	}
	const label = `{"metadata": {"labels": {"taken": "over"}}}`
	err = s.caller("", pair).send(t.Context(), http.MethodPatch, "/api/v1/nodes/c0001", label)
	if !hasCode(err, http.StatusForbidden) {
		t.Errorf("the certificate of c0000 changes the Node c0001: got %v, want it forbidden", err)
	}

	s.kube.Kill("kube-controller-manager")
	if err := own(); err == nil || !strings.Contains(err.Error(), "nobody signs it") {
		t.Errorf("without the controller manager: got %v", err)
	}
	check(t, s.kube.Start(t.Context(), "kube-controller-manager"))
	s.want(t, "kubectl get csr -o name", `^$`)
}

func (s *site) labelsFollow(t *testing.T) {
	const labels = `kubectl get node c0001 -o 'jsonpath={.metadata.labels} {.spec.taints}'`
	s.sh(t, `kubectl label node c0001 site=own; kubectl taint node c0001 site=own:PreferNoSchedule
		samara node set c0001 --tag gpu=h100 --tag worker=yes --tag 'kubernetes_labels=gpu,node-role.kubernetes.io/worker' \
			--tag 'kubernetes_taints=gpu=h100:PreferNoSchedule starting:PreferNoSchedule'`)
	s.await(t, labels, `"gpu":"h100".*"samara-hpc.github.io/rack":"r0","site":"own".*"site".*"h100".*"starting"`)
	s.sh(t, `kubectl taint node c0001 starting-
		samara node set c0001 --rack r9 --tag 'kubernetes_taints=gpu=b200:PreferNoSchedule starting:PreferNoSchedule'`)
	s.await(t, labels, `rack":"r9".*"key":"gpu","value":"b200"}\]$`)
	s.sh(t, "samara node set c0001 --tagdel kubernetes_labels --tagdel kubernetes_taints")
	s.await(t, labels, `^{"kubernetes.io/hostname":"c0001","samara-hpc.github.io/rack":"r9","site":"own"} `+
		`\[{"effect":"PreferNoSchedule","key":"site","value":"own"}\]$`)
}

func (s *site) drainNamesPods(t *testing.T) {
	const onFirst = "nodeSelector: {kubernetes.io/hostname: c0000}"
	s.apply(t,
		workload("DaemonSet", "agent", "", ""),
		workload("Deployment", "operator", "", onFirst+", tolerations: [{operator: Exists}]"),
		workload("Deployment", "web", "", onFirst), budget("one", "web", 1), budget("two", "web", 0))
	s.await(t, "kubectl get pods --field-selector status.phase=Running -o name | wc -l", "^6$")
	daemons := s.sh(t, "kubectl get pods -l app=agent -o name")
	s.sh(t, "samara maintenance start c0000 -m fans --yes --detach")
	s.await(t, "samara operation status", `c0000: draining, held up by pods: This pod has more than one`)
	s.await(t, "samara operation status", `c0000: pod default/web-\S+ .*\(eviction refused\)`)
	s.await(t, "samara problem list", `operation-blocked.* never evicts a pod .* in the namespace default`)
	s.sh(t, "kubectl delete pdb two")
	for _, s.asked = range s.cluster.Controllers {
		s.await(t, "samara operation status", `held up by pods: The disruption budget one needs 1 healthy pods`)
		s.await(t, "samara operation status", `c0000: pod default/web-\S+ .*\(eviction refused\)`)
	}
	s.want(t, cordons, "^c0000 true maintenance: fans$")
	s.sh(t, "kubectl delete pdb one")
	s.await(t, "samara operation status", `^\S+: done`)
	s.want(t, "kubectl get pods -l app=web --no-headers", `^\S+ 0/1 Pending \S+ \S+$`)
	if got := s.sh(t, "kubectl get pods -l app=agent -o name"); got != daemons {
		t.Errorf("the pods of the DaemonSet are %s, and were %s", got, daemons)
	}
	// A pod without a controller has come while somebody had lifted the cordon. It is a job, so it may finish.
	s.apply(t, `{apiVersion: v1, kind: Pod, metadata: {name: late, labels: {app: late}},
  spec: {schedulerName: none, containers: [{name: a, image: a}]}}`)
	s.sh(t, `kubectl patch pod late --subresource status --patch '`+podStarted+`'
		printf '%s\n' 'apiVersion: v1' 'kind: Binding' 'metadata: {name: late}' 'target: {name: c0000}' |
			kubectl create -f -`)
	s.await(t, "samara maintenance list", "c0000 draining")
	s.want(t, "kubectl get pod late --no-headers", " Running ")
	s.sh(t, `kubectl patch pod late --subresource status --patch '{"status": {"phase": "Succeeded"}}'`)
	s.await(t, "samara maintenance list", "c0000 drained")
	s.sh(t, "samara maintenance end c0000; kubectl delete pod late; kubectl delete deployments,daemonsets --all")
	s.want(t, cordons, "^$")
}

func (s *site) jobsAreAwaited(t *testing.T) {
	s.apply(t, `{apiVersion: batch/v1, kind: Job, metadata: {name: train}, spec: {backoffLimit: 0, template: {spec: {
  restartPolicy: Never, nodeSelector: {kubernetes.io/hostname: c0000}, containers: [{name: a, image: a}]}}}}`)
	const running = "kubectl get pods -l job-name=train --field-selector status.phase=Running -o name | wc -l"
	s.await(t, running, "^1$")
	s.want(t, "samara node set c0000 --tag kubernetes_taints=a:NoExecute", "deletes the pods on c0000")
	s.sh(t, "samara reboot c0000 --drain --yes --detach")
	s.await(t, "samara operation status", `c0000: pod default/train-\S+ of Job train \(not finished\)`)
	s.want(t, running, "^1$")
	s.sh(t, "samara operation abort; samara maintenance start c0000 -m fans --deadline 1m --end-jobs --yes")
	s.want(t, running, "^0$")
	s.sh(t, "samara maintenance end c0000; kubectl delete job train")
	s.await(t, cordons, "^$")
}

func (s *site) foreignCordonStays(t *testing.T) {
	s.sh(t, "kubectl cordon c0000; samara maintenance start c0000 c0001 -m fans --yes")
	s.want(t, cordons, "^c0000 true c0001 true maintenance: fans$")
	// This has the result of kubectl uncordon and kubectl cordon, between which the leader could cordon the Node again.
	s.sh(t, `kubectl patch node c0001 --type json --patch '[{"op": "replace", "path": "/metadata/managedFields",
		"value": [{"manager": "kubectl", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1",
		"fieldsV1": {"f:spec": {"f:unschedulable": {}}}}]}]'`)
	s.want(t, "samara maintenance end c0000 c0001; samara operation status", `keeps c\[0000-0001\].*cordoned by kubectl`)
	s.want(t, cordons, "^c0000 true c0001 true")
	s.sh(t, "kubectl uncordon c0000 c0001")
	s.await(t, cordons, "^$")
}

func (s *site) quarantineCordons(t *testing.T, sick *atomic.Bool) {
	s.apply(t, workload("Deployment", "web", "", "nodeSelector: {kubernetes.io/hostname: c0002}"))
	awaitCount(t, "pods serve", 1, s.pods.mark)
	sick.Store(true)
	s.crowd.Nodes[2].SwitchOn(s.lifetime())
	s.await(t, cordons, "^c0002 true quarantined: health check gpus fails: 7 of 8$")
	s.want(t, "kubectl get pods --no-headers", `^\S+ \S+ Running \S+ \S+$`)
	sick.Store(false)
	s.sh(t, "kubectl delete deployment web")
	s.crowd.Nodes[2].SwitchOn(s.lifetime())
	s.await(t, cordons, "^$")
}

func (s *site) absentNodesAreDrained(t *testing.T) {
	s.apply(t, workload("Deployment", "web", "", "nodeSelector: {kubernetes.io/hostname: c0003}"), budget("web", "web", 1))
	awaitCount(t, "pods serve", 1, s.pods.mark)
	s.crowd.Nodes[3].SwitchOff()
	s.sh(t, "kubectl patch node c0003 --subresource status --patch '"+fmt.Sprintf(nodeStatus, "Unknown", "", "")+"'")
	s.await(t, "samara node list c0003", "dead") // an earlier order would wait for its pod
	s.sh(t, "samara maintenance start c0003 c0004 -m dead --yes; kubectl delete deployment,pdb web")
	s.crowd.Nodes[3].SwitchOn(s.lifetime())
	s.crowd.Nodes[4].SwitchOn(s.lifetime())
	check(t, lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
		if _, booted := s.agents.Load("c0004"); !booted {
			return false, "c0004 boots"
		}
		_, _, err := requestCertificate(ctx, s.agent("c0004"), requestOf("c0004"))
		return strings.Contains(fmt.Sprint(err), "joins when its maintenance has ended"), fmt.Sprint(err)
	}))
	s.sh(t, "samara maintenance end c0003 c0004")
	s.awaitReadyNodes(t, 5)
}

func (s *site) unreadyNodeFails(t *testing.T) {
	s.sh(t, "samara rollout start lab:3 'c000[0-1]' --canaries c0000 --timeout 1m --rollback --yes")
	s.await(t, "samara rollout status lab-3", "c0000: the Node is not Ready: cni plugin not initialized")
	var status fleet.WorkerStatus
	err := s.agent("c0000").Call(t.Context(), client.Request{Path: fleet.AgentWorkerPath}, &status)
	if err != nil || !strings.Contains(status.Unready, "cni plugin") {
		t.Errorf("the agent is told %+v, %v, want the reason", status, err)
	}
	s.await(t, "samara rollout status lab-3-rollback", `^\S+: done`)
	s.want(t, "samara rollout status lab-3", "has not taken it back within 1m0s: the Node is not Ready: cni plugin")
	if boots := s.crowd.Nodes[1].Status(); boots.Image.Version != 1 {
		t.Errorf("the second node: %+v, want it left alone", boots)
	}
	s.await(t, cordons, "^$")
}

func (s *site) outageIsNamed(t *testing.T) {
	s.kube.Kill("kube-apiserver")
	boots := s.crowd.Nodes[0].Status().Boots
	s.sh(t, "samara reboot c0000 --drain --yes --detach")
	s.await(t, "samara status", "the API server "+s.kube.Server+" does not answer: connection refused")
	s.await(t, "samara operation status", "the API server .* does not answer")
	if got := s.crowd.Nodes[0].Status().Boots; got != boots {
		t.Errorf("the node has rebooted, although its pods are not known")
	}
	check(t, s.kube.Start(t.Context(), "kube-apiserver"))
	s.await(t, "samara operation status", `^\S+: done`)
	s.sh(t, "kubectl -n kube-system delete secret samara")
	s.await(t, "samara status", "does not accept the token")
	_, err := s.kube.RunPage(s.asked, "how-to/kubernetes.md#Give Samara a service account")
	check(t, err)
	s.await(t, "samara kubernetes show", "state answers")
	s.sh(t, "samara kubernetes delete --yes")
	said := s.await(t, "samara status", "no API server of Kubernetes is set")
	arguments := " " + s.kube.Server + " --ca-file ca.crt --token-file -"
	s.fixes(t, said, "samara kubernetes set", tokenOfSamara+" | COMMAND"+arguments)
	s.await(t, "samara problem list -o json | grep -c kubernetes-failing", "^0$")
}

func (s *site) renamedNodeJoins(t *testing.T) {
	s.sh(t, `samara maintenance start c0003 -m rename --yes; samara node rename c0003 w3
		kubectl delete node c0003; samara maintenance end w3`)
	s.want(t, "kubectl get node w3 --no-headers", `^w3 Ready `)
	s.want(t, cordons, "^$")
}

func (s *site) k3sGetsNoCertificate(t *testing.T) {
	s.sh(t, "echo K10::node:secret | samara secret set /etc/rancher/token -")
	_, err := s.kube.RunPage(s.asked, "how-to/kubernetes.md#k3s and RKE2")
	check(t, err)
	s.want(t, "samara overlay render c0000 /etc/rancher/token", "^K10::node:secret$")
	s.want(t, "samara overlay render c0000 /etc/rancher/k3s/config.yaml.d/50-samara.yaml", `server: "`+s.kube.Server)
	_, _, err = requestCertificate(t.Context(), s.agent("c0000"), requestOf("c0000"))
	if !errors.Is(err, fleet.ErrForbidden) {
		t.Errorf("a certificate for a node of k3s: got %v, want it forbidden", err)
	}
}
