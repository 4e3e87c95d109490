package namecheck

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// check returns the findings for the nodes n1 to nN, whose overlay has files. Those that begin with "image:" are in
// their image. The controller, 10.0.0.250, serves DNS.
func check(t *testing.T, count int, files map[string]string, exchange Exchange) string {
	t.Helper()
	own, contents := fleet.Overlay{Name: "site"}, map[fleet.Digest][]byte{}
	for name, text := range files {
		if digest := sha256.Sum256([]byte(text)); name[0] == '/' {
			own.Files = append(own.Files, fleet.OverlayFile{Path: name, Digest: digest, Size: int64(len(text))})
			contents[digest] = []byte(text)
		}
	}
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.0.0.250"), Ports: fleet.DefaultPorts}
	state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
	must(t, err)
	cluster, _ := state.Cluster()
	settings := cluster.Settings()
	settings.DNS.Serve, settings.DNS.Records = new(true), []string{"old A 10.0.0.9"}
	edit := fleet.Edit{Puts: []fleet.Object{{Overlay: &own}, {Cluster: &settings}}, Holders: []string{head.ID}}
	var nodes []string
	for i := range count {
		n := fleet.Node{Name: fmt.Sprint("n", i+1)}
		n.RuntimeOverlays = []string{"site"}
		edit.Puts, nodes = append(edit.Puts, fleet.Object{Node: &n}), append(nodes, n.Name)
	}
	state, err = state.Apply(fleet.Entry{Command: edit}, state.Revision()+1)
	must(t, err)
	findings, err := Check(t.Context(), &overlay.Site{
		State:       state,
		HostKeySeed: []byte("seed"),
		Content:     func(d fleet.Digest) ([]byte, error) { return contents[d], nil },
		ImageFile: func(_ fleet.ImageRef, name string) ([]byte, error) {
			if text, ok := files["image:"+name]; ok {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		},
	}, func(_ fleet.ImageRef, pattern string) (names []string) {
		for name := range files {
			if matches, _ := path.Match("image:/"+pattern, name); matches { // the patterns are valid
				names = append(names, strings.TrimPrefix(name, "image:/"))
			}
		}
		return names
	}, nodes, exchange)
	must(t, err)
	var lines []string
	for _, f := range findings {
		lines = append(lines, f.String())
	}
	return strings.Join(lines, "\n")
}

func TestNamesAreFoundInEachKindOfFile(t *testing.T) {
	const slurm = "/etc/slurm/slurm.conf"
	for name, c := range map[string]struct{ file, text, want string }{
		"NFS":              {"/etc/fstab", "a:/home /home nfs\n#b:/x /x nfs\nold:/ /y nfs\n10.0.0.9:/z /z nfs", "a"},
		"IPv6":             {"/etc/fstab", "[fd00::a]:/home /home nfs\na:/x /x nfs", "a"},
		"CIFS":             {"/etc/fstab", "//a/share /x cifs credentials=/etc/c\n/dev/sda /y xfs", "a"},
		"Lustre":           {"/etc/fstab", "a@o2ib1:b@tcp,10.0.0.8@tcp:/fs /x lustre", "a,b"},
		"Ceph":             {"/etc/fstab", "a:6789,b:6789:/ /x ceph", "a,b"},
		"sshfs":            {"/etc/fstab", "mia@a:/ /x fuse.sshfs", "a"},
		"the image":        {"image:/etc/fstab", "a:/home /home nfs", "a"},
		"a mount unit":     {"/etc/systemd/system/home.mount", "[Mount]\nWhat=a:/home\nWhere=/home", "a"},
		"autofs":           {"/etc/auto.home", "* -rw a:/home/&\n/x file:/etc/auto.x\n/y ldap://b/c", "a"},
		"an image's unit":  {"image:/etc/systemd/system/q.mount", "What=a:/q", "a"},
		"an image's map":   {"image:/etc/auto.home", "* a:/home/&", "a"},
		"an included file": {"image:/etc/slurm/conf.d/x.conf", "SlurmctldHost=a", "a"},
		"GlusterFS":        {"/etc/fstab", "10.0.0.9:/v /g glusterfs backup-volfile-servers=a:10.0.0.8:b,ro", "a,b"},
		"chrony":           {"/etc/chrony.conf", "server a iburst\npool b\nserver fd00::a\nserver OLD", "a,b"},
		"timesyncd":        {"/etc/systemd/timesyncd.conf.d/a.conf", "[Time]\nNTP=a b\n;NTP=c", "a,b"},
		"configless":       {"/etc/sysconfig/slurmd", `SLURMD_OPTIONS="--conf-server a:6817,b"`, "a,b"},
		"slurmctld":        {slurm, "SlurmctldHost=a\nslurmctldhost=c(10.0.0.9)\nAccountingStorageHost=b", "a,b"},
		"older slurmctld":  {slurm, "ControlMachine=c\nControlAddr=10.0.0.9\nBackupController=a", "a"},
		"Slurm's nodes": {
			slurm, "NodeName=DEFAULT\nNodeName=g[1-3]\nNodeName=x \\\n NodeAddr=old\nNodeName=y State=CLOUD", "g[1-3]",
		},
	} {
		want := fmt.Sprintf("node n[1-2]: %s: %s: not in the node's /etc/hosts, and the node has no name server to "+
			"resolve it", strings.TrimPrefix(c.file, "image:"), c.want)
		if got := check(t, 2, map[string]string{c.file: c.text}, nil); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestTheNameServersOfTheNodeDecide(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	started := make(chan struct{})
	server := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }}
	server.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetRcode(query, dns.RcodeNameError)
		if q := query.Question[0]; q.Name == "nfs.lab.example." {
			if reply.Rcode = dns.RcodeSuccess; q.Qtype == dns.TypeAAAA {
				rr, _ := dns.NewRR(q.Name + " AAAA fd00::1") // it is valid
				reply.Answer = []dns.RR{rr}
			}
		}
		_ = w.WriteMsg(reply) // the test fails without it
	})
	go func() { _ = server.ActivateAndServe() }()
	<-started
	defer func() { must(t, server.Shutdown()) }()
	exchange := func(ctx context.Context, query *dns.Msg, to netip.AddrPort) (*dns.Msg, error) {
		if to.String() != "10.0.0.53:53" {
			return nil, net.ErrClosed
		}
		return dns.ExchangeContext(context.WithoutCancel(ctx), query, conn.LocalAddr().String())
	}
	for name, c := range map[string]struct{ host, resolver, want string }{
		"a full name":         {"nfs.lab.example", "nameserver 10.0.0.53", ""},
		"a search domain":     {"nfs", "search a.example lab.example\nnameserver 10.0.0.53", ""},
		"no search domain":    {"nfs", "nameserver 10.0.0.53", "10.0.0.53 cannot resolve it"},
		"the second server":   {"nfs.lab.example", "nameserver 10.0.0.54\nnameserver 10.0.0.53", ""},
		"a silent server":     {"nfs.lab.example", "nameserver 10.0.0.54", "may not resolve: 10.0.0.54"},
		"a record":            {"old", "nameserver 10.0.0.250", ""},
		"a record, too late":  {"old", "nameserver 10.0.0.53\nnameserver 10.0.0.250", "cannot resolve it"},
		"a stub on the node":  {"nfs", "nameserver 127.0.0.53", "no name server"},
		"the site's own list": {"front", "nameserver 10.0.0.54", ""},
	} {
		got := check(t, 1, map[string]string{
			"/etc/fstab": c.host + ":/home /home nfs", "/etc/resolv.conf": c.resolver, "/etc/hosts": "10.0.0.9 front # old",
		}, exchange)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestSilentNameServersDelayACheckOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queries atomic.Int64
		start := time.Now()
		got := check(t, 100, map[string]string{
			"/etc/slurm/slurm.conf": "NodeName=g[1-5000]", "/etc/resolv.conf": "nameserver 10.0.0.53",
		}, func(ctx context.Context, _ *dns.Msg, _ netip.AddrPort) (*dns.Msg, error) {
			queries.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if !strings.HasPrefix(got, "node n[1-100]: /etc/slurm/slurm.conf: g[1-5000]: ") ||
			time.Since(start) != patience || queries.Load() != maxQueries {
			t.Errorf("after %s and %d queries: %s", time.Since(start), queries.Load(), got)
		}
	})
}
