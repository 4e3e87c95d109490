//go:build system

package shipped

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// forwardsLogs runs rsyslogd with the image's configuration, and another one as the site's server at the ports 514 and
// 1514. It prints what the server receives of two messages, and by which protocol.
const forwardsLogs = `
cat >/server.conf <<'END'
module(load="imudp") input(type="imudp" port="514")
module(load="imtcp") input(type="imtcp" port="1514")
template(name="line" type="string" string="%inputname% %syslogfacility-text%.%syslogseverity-text%%msg%\n")
if $programname == "probe" then action(type="omfile" file="/received" template="line")
END
echo 'local3.* stop' >/etc/rsyslog.d/10-image.conf
sed -i /imklog/d /etc/rsyslog.conf
rsyslogd -N1 2>/errors || { cat /errors; exit 1; }
: >/received
rsyslogd -f /server.conf -i /run/server.pid
rsyslogd
logger -t probe -p local3.debug one
logger -t probe -p authpriv.err two
timeout 180 sh -c 'until grep -q two /received; do sleep 0.1; done'
cat /received`

func nodeWithTag(overlay, tag, value string) fleet.Node {
	n := node(overlay)
	n.Tags = map[string]string{tag: value}
	return n
}

func TestRsyslogForwardsAllLogs(t *testing.T) {
	t.Parallel()
	for server, input := range map[string]string{"127.0.0.1": "imudp", "tcp://[::1]:1514": "imtcp"} {
		m := machineOf(t, nodeWithTag("samara.syslog", "syslog_server", server))
		m.prints(forwardsLogs, input+" local3.debug one\n"+input+" authpriv.err two")
		m.broken("/etc/rsyslog.d/00-samara-forward.conf", "queue.size", "queue.sise").rejects(forwardsLogs, "queue.sise")
	}
}

func TestSystemdVerifiesKdumpService(t *testing.T) {
	t.Parallel()
	m := machineOf(t, nodeWithTag("samara.kdump", "kdump_nfs", "nfs.example:/srv/crash"))
	m.accepts(verifyUnits("/etc/systemd/system/multi-user.target.wants/samara-kdump.service"))
	m.rejects("/usr/local/sbin/samara-kdump nfs.example:/srv/crash", "the image has no kexec")
}

// Not every kernel that runs this test has bonds. So directories stand for sysfs, and ip only prints its arguments.
func TestKdumpMakesABondOnlyForLACP(t *testing.T) {
	t.Parallel()
	m := machineOf(t, nodeWithTag("samara.kdump", "kdump_nfs", "10.1.0.5:/srv/crash"))
	for mode, want := range map[string]string{
		"active-backup 1": "link set eth0 up\naddress add 10.1.0.11/32 dev eth0\nroute add 10.1.0.5 dev eth0",
		"802.3ad 4": "bonding\nlink add name lacp type bond mode 802.3ad miimon 100 lacp_rate fast\n" +
			"link set eth0 master lacp\nlink set lacp up\naddress add 10.1.0.11/32 dev lacp\nroute add 10.1.0.5 dev lacp",
	} {
		m.prints(`port=/eth0 root=/run; mkdir -p /eth0/master/bonding; echo `+mode+` >/eth0/master/bonding/mode
			add_module() { echo "$1"; }; ip() { echo "$*"; }
			echo port=eth0 address=10.1.0.11 server=10.1.0.5 gateway= >/run/settings
			eval "$(sed -n '/^if grep/,/^fi/p' /usr/local/sbin/samara-kdump)"; . /run/settings
			eval "$(sed -n '/^configure_port/,/^}/p' /usr/local/libexec/samara-kdump-init)"; configure_port`, want)
	}
}

func TestWrongLogServersAreRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ overlay, tag, value string }{
		{"samara.syslog", "syslog_server", "http://logs"},
		{"samara.syslog", "syslog_server", "logs:65536"},
		{"samara.syslog", "syslog_server", "fd00::1"},
		{"samara.syslog", "syslog_server", `logs" template="x`},
		{"samara.kdump", "kdump_nfs", "/srv/crash"},
		{"samara.kdump", "kdump_nfs", "nfs:/srv/crash'; id"},
	} {
		site := cluster{nodes: []fleet.Node{nodeWithTag(c.overlay, c.tag, c.value)}}
		state, err := site.state(fleet.OverlayVersion)
		if err == nil {
			_, err = site.render(overlay.NewRenderer(), state, "n1", smallImage)
		}
		if err == nil || !strings.Contains(err.Error(), "tag "+c.tag) {
			t.Errorf("%s=%s: got %v, want an error that names the tag", c.tag, c.value, err)
		}
	}
}
