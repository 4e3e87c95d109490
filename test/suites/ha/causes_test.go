//go:build system

package ha

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/fakes/signed"
	"github.com/samara-hpc/samara/test/fakes/swtpm"
	"github.com/samara-hpc/samara/test/lab"
)

// The scenes.
const (
	nodeScene       = "nodes"      // the controllers are sound
	sickScene       = "sick"       // the fourth controller has all that it can have while it runs and writes
	fullScene       = "unwritable" // its disk is full
	oldScene        = "old"        // it is down, and the cluster has old keys
	leaderlessScene = "leaderless"
)

// causes has a row for each kind of problem. Causes are real, except where a comment names what stands in for one, and
// except that agents are simulated: see machine. The suite e2e has real agents find faults.
var causes = map[problem.Code]cause{
	"no-leader": {in: leaderlessScene,
		make: func(t *testing.T, x *trial) {
			all := x.running()
			for i, v := range x.fourth.status(t).Controllers {
				if v.IsVoter() && len(x.running()) > 2 {
					all[i].Kill()
				}
			}
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "start samara on head")
			for _, h := range x.heads {
				if h.Process().Ended() != nil {
					h.start(t)
				}
			}
		}},
	"controller-down": {in: oldScene, subject: "head4",
		make: func(_ *testing.T, x *trial) { x.fourth.Kill() },
		fix:  func(t *testing.T, x *trial) { x.suggests(t, "start samara on head4"); x.fourth.serve(t) }},
	"disk-unwritable": {in: fullScene, subject: "head4",
		make: func(t *testing.T, x *trial) {
			resize(t, x.disk, 64<<20)
			fill(t, x.disk)
			x.samara(t, "node", "add", "unwritten")
		},
		fix: func(t *testing.T, x *trial) { free(t, x.disk); resize(t, x.disk, roomyDisk) }},
	"disk-low": {in: sickScene, subject: "head4",
		make: func(t *testing.T, x *trial) { resize(t, x.disk, 1<<30) },
		fix:  func(t *testing.T, x *trial) { x.fixes(t, "samara image list"); resize(t, x.disk, roomyDisk) }},
	// Processes of one machine share its clock, so a fake controller answers the heartbeats.
	"clock-skew": {in: sickScene, subject: "head5",
		make: func(t *testing.T, x *trial) { x.undo = x.head(t, 5).joinWithClock(t, x.voters[0], time.Minute) },
		fix:  undo},
	// A blob that another controller has is fetched within a second, so all lose it.
	"blobs-missing": {in: sickScene, subject: "head4",
		make: func(t *testing.T, x *trial) { x.loseBlob(t) },
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara controller list")
			x.samara(t, "image", "import", "--stage", x.images["lost"], "lost")
		}},
	"image-unavailable": {in: nodeScene, subject: "lost:1", own: true,
		make: func(t *testing.T, x *trial) { x.loseBlob(t) },
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, fmt.Sprintf("samara image import --stage %s lost", x.images["lost"]))
		}},
	"image-secret": {in: nodeScene, subject: "leaky",
		make: func(t *testing.T, x *trial) {
			root := t.TempDir()
			must(t, os.CopyFS(root, fstest.MapFS{"etc/munge/munge.key": {Data: []byte("made up")}}))
			x.voters[0].execute(t, "tar", "-C", root, "-xf", x.images[x.image(t, "leaky")])
			x.samara(t, "image", "import", root, "leaky", "--stage", "--expose-secrets")
		},
		fix: func(t *testing.T, x *trial) {
			x.samara(t, append(x.fourth.suggested(t, x.said, "samara image delete leaky:2"), "--yes")...)
		}},
	"loaders-missing": {in: nodeScene, subject: "plain:1", node: "shimless", own: true,
		make: func(t *testing.T, x *trial) { x.add(t, "--secure-boot", "--image", x.image(t, "plain")) },
		fix:  func(t *testing.T, x *trial) { x.fixes(t, "samara node set shimless --secure-boot=false") }},
	"loaders-revoked": {in: nodeScene, subject: "oldshim:1", node: "revoked", own: true,
		make: func(t *testing.T, x *trial) {
			x.imageWith(t, "oldshim", signed.Loaders(t, signed.OldLevel, 4))
			x.imageWith(t, "newshim", signed.Loaders(t, signed.NewLevel, 5))
			x.boot(t, func(r *fleet.Report) { r.SecureBoot = fleet.SecureBootOn }, "--secure-boot", "--image", "newshim")
			const warning = "the shim of newshim:1 has revoked"
			x.shows(t, warning, []string{"node", "set", x.node, "--image", "oldshim"})
			x.shows(t, warning, []string{"rollout", "start", "oldshim", x.node, "--dry-run"})
			x.shows(t, warning, []string{"rollout", "start", x.node, "--reboot", "--dry-run"})
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "boot each machine once with Secure Boot off")
			m := x.machines[x.node]
			x.reset(t, m, func(r *fleet.Report) { r.SecureBoot = fleet.SecureBootOff })
			x.reset(t, m, func(r *fleet.Report) { r.SecureBoot = fleet.SecureBootOn })
		}},
	"modules-untrusted": {in: nodeScene, subject: "dkms:1", node: "tainted", own: true,
		make: func(t *testing.T, x *trial) {
			files := signed.Loaders(t, signed.OldLevel, 4)
			files["nvidia.ko"] = &fstest.MapFile{Data: signed.Module(t, "DKMS")}
			x.add(t, "--secure-boot", "--image", x.imageWith(t, "dkms", files))
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "enroll it on each machine")
			x.samara(t, "node", "set", x.node, "--image", x.imageWith(t, "stock", signed.Loaders(t, signed.OldLevel, 4)))
		}},
	"no-certificates": {in: sickScene, subject: "head4", own: true,
		make: func(t *testing.T, x *trial) {
			x.fourth.Kill()
			must(t, os.Remove(filepath.Join(x.fourth.Dir, "keys/seal.key")))
			x.fourth.serve(t)
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "copy keys/seal.key")
			x.fourth.execute(t, "cp", x.voters[0].Dir+"/keys/seal.key", x.fourth.Dir+"/keys")
		}},
	"port-in-use": {in: sickScene, subject: "10.78.0.4", own: true,
		make: func(t *testing.T, x *trial) {
			x.fourth.execute(t, "ip", "address", "add", "10.78.0.4/24", "dev", lab.Port)
			port := netip.AddrPortFrom(netip.MustParseAddr(x.subject), fleet.DefaultPorts.Control)
			l, err := x.fourth.Host.Listen(port)
			must(t, err)
			x.undo = func() { must(t, l.Close()) }
			x.samara(t, "network", "add", "second", "--subnet", "10.78.0.0/24")
		},
		fix: undo},
	"dns-port": {in: sickScene, subject: "10.81.0.4", own: true,
		make: func(t *testing.T, x *trial) {
			x.fourth.execute(t, "ip", "address", "add", "10.81.0.4/24", "dev", lab.Port)
			l, err := x.fourth.Host.Listen(netip.AddrPortFrom(netip.MustParseAddr(x.subject), 53))
			must(t, err)
			x.undo = func() { must(t, l.Close()) }
			x.samara(t, "network", "add", "named", "--subnet", "10.81.0.0/24")
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara cluster set --dns off", "--dry-run") // TestControllersAnswerDNS switches it off
			x.undo()
		}},
	"address-conflict": {in: sickScene, node: "twin", own: true,
		make: func(t *testing.T, x *trial) {
			x.samara(t, "network", "add", "third", "--subnet", "10.79.0.0/24")
			x.samara(t, "node", "add", "twin", "--ip", "10.79.0.4")
			x.fourth.execute(t, "ip", "address", "add", "10.79.0.4/24", "dev", lab.Port)
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node set twin --ip ADDRESS", "ADDRESS=10.79.0.5") }},
	// The limit is one for the whole machine, so the controller and sysctl get files in place of the kernel's.
	"neighbour-table": {in: sickScene, subject: "head4", own: true,
		make: func(t *testing.T, x *trial) {
			x.fourth.Binary = x.withNeighbourLimit(t, x.binary, 4)
			x.fourth.Kill()
			x.fourth.serve(t)
			x.samara(t, "node", "add", "many[1-4]", "--ip", "10.77.0.101")
		},
		fix: func(t *testing.T, x *trial) {
			_, arguments, _ := strings.Cut(x.said.out, "\nsysctl ")
			arguments, _, _ = strings.Cut(arguments, ",")
			x.fourth.execute(t, x.withNeighbourLimit(t, "busybox", 4), strings.Fields("sysctl "+arguments)...)
		}},
	"probes-unsent": {in: nodeScene, subject: "head4", node: "unprobed", own: true,
		make: func(t *testing.T, x *trial) {
			node := x.boot(t, sound).Address.String()
			x.fourth.execute(t, "ip", "route", "add", "unreachable", node)
		},
		fix: func(t *testing.T, x *trial) {
			node := x.machines[x.node].Address.String()
			x.suggests(t, "ip route get "+node)
			x.fourth.execute(t, "ip", "route", "delete", "unreachable", node)
			x.fourth.execute(t, "ip", "route", "get", node)
		}},
	"network-unreachable": {in: sickScene, subject: "far", node: "remote",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "network", "add", "far", "--subnet", "10.80.0.0/24")
			x.samara(t, "node", "add", "remote", "--ip", "10.80.0.9", "--mac", "52:54:00:00:00:09")
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara network set far --gateway ADDRESS", "ADDRESS=10.80.0.1")
		}},

	// The server is no voter: any of them may lead and be killed, and is then not probed.
	"name-server-failing": {in: fullScene, subject: lab.OwnAddress.String(), node: "nameless",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "nameless", "--ip", "10.77.0.120", "--nettagadd", "DNS1="+x.subject)
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, x.subject, x.fourth.suggested(t, x.said, "samara node show nameless"))
			x.samara(t, "node", "set", "nameless", "--nettagdel", "DNS1")
		}},
	// The suite packages runs the fix for a controller's chrony.
	"time-server-failing": {in: fullScene, subject: lab.OwnAddress.String(), node: "timeless",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "timeless", "--tagadd", "ntp_server="+x.subject)
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, x.subject, x.fourth.suggested(t, x.said, "samara node show timeless"))
			x.samara(t, "node", "set", "timeless", "--tagdel", "ntp_server")
		}},
	// The suite kubernetes has the other causes, and runs their fixes.
	"kubernetes-failing": {in: oldScene,
		make: func(t *testing.T, x *trial) { x.samara(t, "node", "add", "worker", "--scheduler", "kubernetes") },
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "samara kubernetes set")
			x.samara(t, "node", "set", "worker", "--scheduler", "none")
		}},
	// A script stands in for Slurm. TestSlurmUnderOtherNames has the real one.
	"slurm-failing": {in: oldScene, subject: "slurm", node: "unasked",
		make: func(t *testing.T, x *trial) {
			x.slurmSays(t, "echo Invalid user id >&2; exit 1")
			x.samara(t, "node", "add", x.node, "--scheduler", "slurm")
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "SLURM_JWT")
			x.samara(t, "node", "set", x.node, "--scheduler", "none")
		}},
	// The next row has the node and the stand-in for Slurm, which refuses the fourth controller while a file exists.
	"slurm-access": {in: nodeScene, subject: "head4",
		make: func(t *testing.T, x *trial) { must(t, os.WriteFile(x.slurmRefusal(), nil, 0o600)) },
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "SLURM_JWT")
			must(t, os.Remove(x.slurmRefusal()))
		}},
	"scheduler-unknown": {in: nodeScene, subject: "slurm", node: "unlisted",
		make: func(t *testing.T, x *trial) {
			x.slurmSays(t, fmt.Sprintf(`if [ -e %s ] && ip -o address | grep -q ' %s/'; then echo Invalid user id; exit 1; fi
				case $* in *show*) echo No nodes in the system; esac`, x.slurmRefusal(), x.fourth.Host.Address))
			x.add(t, "--scheduler", "slurm")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node set unlisted --scheduler none") }},
	"quarantine-failed": {in: nodeScene, node: "undrained",
		make: bootsWith(func(r *fleet.Report) {
			r.Health.Failure, r.Failure = "check gpus: exit status 1", "drain: samara-slurm drain: exit status 1"
		}),
		fix: repair},

	// The message that it refuses is about the other problems of the scene.
	"webhook-failing": {in: nodeScene, subject: "chat",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "webhook", "add", "chat", x.receiver(t, http.StatusNotFound).url)
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "404", x.fourth.suggested(t, x.said, "samara webhook test chat"))
			x.fixes(t, "samara webhook add chat URL --replace", "URL="+x.receiver(t, http.StatusOK).url)
		}},
	"keys-rotating": {in: fullScene,
		make: func(t *testing.T, x *trial) { x.samara(t, "cluster", "rotate-keys") },
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara cluster rotate-keys")
			finish := x.fourth.suggested(t, x.said, "samara cluster rotate-keys --finish", "--yes")
			x.voters[0].takesChanges(t, finish...) // once all controllers have their new certificates
		}},
	// The cluster of this scene was restored from a backup with a CA that is six years old: see backdateKeys.
	"keys-old": {in: oldScene,
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara cluster rotate-keys") }},
	"credential-expiring": {in: oldScene, subject: "user/mia",
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara user add mia --role viewer --dir DIRECTORY", "DIRECTORY="+filepath.Join(x.dir, "renewed"))
		}},
	"rollout-paused": {in: nodeScene, subject: "paused", node: "canary1",
		make: func(t *testing.T, x *trial) { x.rollOutBadImage(t) },
		fix:  func(t *testing.T, x *trial) { x.fixes(t, "samara rollout abort paused") }},
	"rollout-blocked": {in: nodeScene, subject: "blocked", node: "canary3",
		make: func(t *testing.T, x *trial) {
			x.add(t)
			x.other("next").boot(t, sound)
			x.samara(t, "rollout", "start", x.image(t, badImage), "canary3,next", "--canaries", "canary3",
				"--name", x.subject, "--rollback", "--yes")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara rollout abort blocked") }},
	"operation-paused": {in: sickScene,
		make: func(t *testing.T, x *trial) {
			x.other("idle").boot(t, sound)
			x.subject = x.startBlocked(t, "idle", "absent")
			x.samara(t, "operation", "pause", x.subject)
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, fmt.Sprintf("samara operation resume %s", x.subject), "--dry-run")
			x.fixes(t, fmt.Sprintf("samara operation abort %s", x.subject))
		}},
	"operation-blocked": {in: nodeScene,
		make: func(t *testing.T, x *trial) {
			x.other("waiting").boot(t, sound)
			x.subject = x.startBlocked(t, "waiting", "missing")
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "profile missing must be ready first, and lacks missing")
			x.fixes(t, fmt.Sprintf("samara operation abort %s", x.subject))
		}},
	// The BMC has no user, so nothing is sent to it.
	"cluster-stopped": {in: oldScene, first: true,
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "halted", "--bmc-address", "192.0.2.9")
			x.samara(t, "cluster", "stop", "--no-drain", "--yes", "--detach")
			x.samara(t, "operation", "skip", "halted")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara cluster start --no-power") }},
	"repair-stopped": {in: sickScene,
		make: func(t *testing.T, x *trial) {
			for _, node := range []string{"sick1", "sick2"} {
				x.other(node).boot(t, func(r *fleet.Report) { failsCheck(r, "disks") }, "--repair")
			}
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara maintenance start NODES -m REASON", "NODES=sick[1-2]", "REASON=disks")
		}},
	// The node fails its checks again after its reboot, and has no BMC for a power cycle.
	"repair-failed": {in: fullScene, node: "hopeless",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "cluster", "set", "--repair-after", "30s")
			x.boot(t, sound, "--repair", "--image", x.image(t, badImage))
		},
		fix: func(t *testing.T, x *trial) {
			name := regexp.MustCompile(`repair-\d+`).FindString(x.said.out)
			report := x.fourth.suggested(t, x.said, fmt.Sprintf("samara operation report %s", name))
			x.shows(t, "reason: check gpus", report)
			x.fixes(t, "samara maintenance start hopeless -m REASON", "REASON=gpus", "--dry-run")
			failure := x.fourth.runPatiently(t, "maintenance", "end", x.node)
			anyway := x.fourth.suggested(t, failure, "samara maintenance end NODES --no-reboot", "NODES=hopeless")
			x.samara(t, append(anyway, "--dry-run")...)
			x.samara(t, "node", "set", x.node, "--image", "good")
			x.fixes(t, "samara maintenance end hopeless")
		}},
	"maintenance-overdue": {in: nodeScene, node: "forgotten",
		make: func(t *testing.T, x *trial) {
			x.boot(t, sound)
			x.samara(t, "maintenance", "start", x.node, "-m", "fans", "--until", "10s")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara maintenance end forgotten") }},
	"replacement-requested": {in: nodeScene, node: "repaired",
		make: func(t *testing.T, x *trial) {
			x.bootWithRedfish(t, 228)
			x.samara(t, "maintenance", "start", x.node, "-m", "mainboard", "--detach")
			x.samara(t, "node", "set", x.node, "--bmc-certificate", strings.Repeat("0", 64))
			refusal := x.fourth.run(t, "power", "status", x.node)
			x.samara(t, x.fourth.suggested(t, refusal, "samara replacement request repaired")...)
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara replacement cancel repaired", "--dry-run")
			x.samara(t, append(strings.Fields(regexp.MustCompile(`replacement confirm repaired \d+`).FindString(x.said.out)),
				"--yes")...)
			x.samara(t, "power", "status", x.node)
		}},
	"rollout-rolled-back": {in: nodeScene, subject: "undone", node: "canary2", silenced: true,
		make: func(t *testing.T, x *trial) { x.rollOutBadImage(t, "--rollback") },
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara rollout report undone")
			x.fixes(t, "samara problem silence rollout-rolled-back --subject undone --for 24h --reason REASON",
				"REASON=known")
		}},
	"image-outdated": {in: nodeScene, node: "aged",
		make: func(t *testing.T, x *trial) {
			x.boot(t, sound, "--image", x.image(t, "aging")+":1")
			x.samara(t, "cluster", "set", "--outdated-after", "1s")
			x.samara(t, "image", "import", x.images["good"], "aging")
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara node set aged --image aging")
			x.fixes(t, "samara reboot aged --drain", "--yes")
		}},
	"node-held": {in: nodeScene, node: "held",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "held")
			x.samara(t, "node", "hold", "held")
			x.samara(t, "node", "set", "held", "--kernel-arg", "quiet")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node unhold held") }},
	// An import keeps what another boot system has lived with.
	"setting-invalid": {in: nodeScene, node: "imported",
		make: func(t *testing.T, x *trial) {
			edit := fleet.Put(fleet.Node{Name: x.node, Settings: fleet.Settings{SystemOverlays: []string{"ftsab"}}})
			edit.Import = true
			c := x.voters[0].Client()
			defer c.Close()
			_, err := c.Edit(t.Context(), edit, api.ChangeOptions{})
			must(t, err)
		},
		fix: func(t *testing.T, x *trial) {
			edit := x.voters[0].Command(x.fourth.suggested(t, x.said, "samara node edit imported")...)
			edit.Env = append(os.Environ(), "VISUAL=sed -i s/ftsab/fstab/")
			if out, err := edit.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}},
	"slurm-memory": {in: nodeScene, node: "compute",
		make: func(t *testing.T, x *trial) {
			x.boot(t, sound, "--runtime-overlays", "slurm", "--tagadd", "slurm=auto")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node hardware compute --fill") }},
	"bmc-withheld": {in: nodeScene, node: "sharing",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "sharing,shared", "--ipmiuser", "admin", "--ipmipass", "the-same")
			x.samara(t, "node", "set", "sharing", "--ipmiwrite")
		},
		fix: func(t *testing.T, x *trial) {
			fix := x.fourth.suggested(t, x.said, "samara node set NAME --bmc-password -", "NAME=sharing")
			set := x.voters[0].Command(fix...)
			set.Stdin = strings.NewReader("its-own\n")
			if out, err := set.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}},
	// Its image goes back to a version that lacks the owner of a file.
	"files-broken": {in: nodeScene, node: "orphan",
		make: func(t *testing.T, x *trial) {
			root := t.TempDir()
			x.fourth.execute(t, "tar", "-xf", x.images[x.image(t, "users")], "-C", root)
			passwd := filepath.Join(root, "etc/passwd")
			must(t, os.MkdirAll(filepath.Dir(passwd), 0o755))
			must(t, os.WriteFile(passwd, []byte("root:x:0:0::/:/bin/sh\nmia:x:1000:1000::/:/bin/sh\n"), 0o644))
			x.samara(t, "image", "import", root, "users")
			x.samara(t, "overlay", "import", passwd, "site", "/etc/owned")
			x.samara(t, "overlay", "chown", "site", "/etc/owned", "mia")
			x.samara(t, "node", "add", "orphan", "--image", "users", "--runtime-overlays", "site")
			x.samara(t, "image", "promote", "users:1")
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "has no user mia", x.fourth.suggested(t, x.said, "samara overlay check"))
			x.samara(t, "overlay", "chown", "site", "/etc/owned", "root")
		}},
	"files-wrong": {in: nodeScene, node: "keyless",
		make: func(t *testing.T, x *trial) { x.samara(t, "node", "add", "keyless", "--system-overlays", "munge") },
		fix: func(t *testing.T, x *trial) {
			key := filepath.Join(t.TempDir(), "key")
			must(t, os.WriteFile(key, []byte(strings.Repeat("k", 64)), 0o600))
			x.fixes(t, "samara secret set /etc/munge/munge.key FILE", "FILE="+key)
		}},
	"secret-readable": {in: nodeScene, node: "licensed",
		make: func(t *testing.T, x *trial) {
			file := filepath.Join(t.TempDir(), "run.ww")
			must(t, os.WriteFile(file, []byte(`{{ SSHHostKey "ed25519" }}`), 0o755))
			x.samara(t, "overlay", "import", file, "licensed", "/etc/run.ww")
			x.samara(t, "overlay", "chmod", "licensed", "/etc/run.ww", "0755")
			x.samara(t, "node", "add", "licensed", "--runtime-overlays", "licensed")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara overlay chmod licensed /etc/run.ww 0700") }},

	// The deaths take half a minute to notice, so they are in a scene that has little else to do.
	"nodes-down": {in: oldScene, node: "racked1",
		make: func(t *testing.T, x *trial) {
			second := x.other("racked2")
			one := x.boot(t, sound, append(x.bmc(t), "--rack", "r7")...)
			other := second.boot(t, sound, append(second.bmc(t), "--rack", "r7")...)
			one.off()
			other.off()
			bootFirst := x.undo
			x.undo = func() { bootFirst(); second.undo() }
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "all are in rack r7")
			x.fixes(t, "samara power status 'racked[1-2]'")
			x.fixes(t, "samara power cycle 'racked[1-2]' --drain", "--dry-run")
			x.fixes(t, "samara power on 'racked[1-2]' --wait", "--dry-run") // the suite dashboard carries both out
			x.samara(t, "power", "cycle", "racked[1-2]", "--yes")
			x.undo()
		}},
	"image-missing": {in: nodeScene, node: "bare",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "bare", "--image", x.image(t, "deleted"))
			x.samara(t, "image", "delete", "deleted", "--force", "--yes")
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "good", x.fourth.suggested(t, x.said, "samara image list"))
			x.fixes(t, "samara node set bare --image NAME", "NAME=good")
		}},
	"node-failing": {in: nodeScene, node: "failing",
		make: bootsWith(func(r *fleet.Report) {
			stopsAt(r, fleet.PhaseVerified, 0)
			r.Failure = "mount the image: no such device"
		}),
		fix: repair},
	// The report dates the last phase back, in place of a wait of minutes.
	"node-stuck": {in: nodeScene, node: "stuck",
		make: func(t *testing.T, x *trial) {
			x.add(t, x.bmc(t)...).switchOn(t, x.voters[0], func(r *fleet.Report) {
				stopsAt(r, fleet.PhaseManifest, 2*time.Minute)
				r.Swarm = fleet.SwarmReport{Blob: r.Swarm.Blob}
			})
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara power cycle stuck", "--yes"); x.undo() }},
	"attestation-failed": {in: nodeScene, node: "board",
		make: func(t *testing.T, x *trial) {
			m, other := x.add(t, "--attestation", "log"), swtpm.Chip(t.TempDir())
			x.voters[0].bootWithTPM(t, m.Host, swtpm.Chip(t.TempDir()), "1")
			x.keepRunning(t, x.voters[0].bootWithTPM(t, m.Host, other, "1"))
			x.undo = func() { x.keepRunning(t, x.voters[0].bootWithTPM(t, m.Host, other, "1")) }
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara node attest board --accept-tpm", "--yes")
			x.shows(t, "accepted after this boot began", []string{"node", "attest", "board"})
			x.suggests(t, "samara reboot board") // which the suite e2e runs
			x.undo()
		}},
	"firmware-changed": {in: nodeScene, node: "flashed",
		make: func(t *testing.T, x *trial) {
			m, chip := x.add(t, "--attestation", "log"), swtpm.Chip(t.TempDir())
			x.voters[0].bootWithTPM(t, m.Host, chip, "1")
			x.keepRunning(t, x.voters[0].bootWithTPM(t, m.Host, chip, "2"))
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node attest flashed --accept-firmware") }},
	"secure-boot-off": {in: nodeScene, node: "unlocked",
		make: func(t *testing.T, x *trial) {
			x.boot(t, func(r *fleet.Report) { r.SecureBoot = fleet.SecureBootOff }, "--secure-boot")
		},
		fix: func(t *testing.T, x *trial) {
			x.machines[x.node].switchOn(t, x.voters[0], func(r *fleet.Report) { r.SecureBoot = fleet.SecureBootOn })
		}},
	"node-quarantined": {in: nodeScene, node: "unfit",
		make: bootsWith(func(r *fleet.Report) { failsCheck(r, "disks") }),
		fix:  repair},
	"node-panicked": {in: oldScene, node: "crashed",
		make: func(t *testing.T, x *trial) {
			m := x.boot(t, sound, append(x.bmc(t), "--ipmiconsole")...)
			x.awaitOutput(t, "console connected", []string{"console", x.node, "--log"})
			m.off()
			x.print("[  812.304117] Kernel panic - not syncing: Fatal exception\r\n[  812.305002] Call Trace:\r\n")
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "UTC: Fatal exception")
			x.awaitOutput(t, "Call Trace:", x.fourth.suggested(t, x.said, "samara console crashed --log"))
			x.fixes(t, "samara node logs crashed")
			x.fixes(t, "samara power cycle crashed", "--yes")
			x.undo()
		}},
	// A controller's file has the last report of an agent without probes, in place of a wait of five minutes.
	"node-silent": {in: nodeScene, node: "dead",
		make: func(t *testing.T, x *trial) {
			mac, err := fleet.ParseMAC(x.add(t, x.bmc(t)...).MAC)
			must(t, err)
			x.fourth.Kill()
			x.fourth.saveReport(t, x.node, mac, time.Now().Add(-time.Hour), x.voters[0].status(t).Revision)
			x.fourth.serve(t)
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara node logs dead")
			x.fixes(t, "samara power off dead", "--yes")
			x.await(t, []*trial{x}, false)
			x.fixes(t, "samara power cycle dead", "--yes")
			x.undo()
		}},
	"node-flapping": {in: oldScene, node: "unsteady",
		make: func(t *testing.T, x *trial) {
			m := x.boot(t, sound, x.bmc(t)...)
			for range 3 {
				x.reset(t, m, sound)
			}
		},
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara node logs unsteady --boot -1")
			x.shows(t, "Fan", x.fourth.suggested(t, x.said, "samara node sensors unsteady"))
			x.machines[x.node].off()
			x.fixes(t, "samara power off unsteady", "--yes")
		}},
	"node-degraded": {in: nodeScene, node: "homeless",
		make: func(t *testing.T, x *trial) {
			lost := fleet.Fault{Kind: fleet.FaultMount, Name: "/home", Reason: "not mounted"}
			x.boot(t, func(r *fleet.Report) { r.Faults = []fleet.Fault{lost} }, "--on-fault", "report")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara reboot homeless --drain", "--yes") }},
	"hardware-fault": {in: nodeScene, node: "worn",
		make: func(t *testing.T, x *trial) { x.boot(t, losesDIMM, "--on-fault", "report") },
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "1 UE on A2", x.fourth.suggested(t, x.said, "samara node faults worn --evidence"))
			x.fixes(t, "samara node faults worn --clear")
		}},
	"quarantine-limit": {in: nodeScene, node: "broken2",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "profile", "add", "pair")
			losesOne := func(r *fleet.Report) { r.Faults = []fleet.Fault{badDIMM("b.1", "D7")} }
			x.other("broken1").boot(t, losesOne, "--profile", "pair")
			x.boot(t, losesOne, "--profile", "pair")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node set broken2 --on-fault quarantine") }},
	"fabric-failing": {in: nodeScene, node: "linked1",
		make: func(t *testing.T, x *trial) {
			one, other := x.boot(t, lostLink), x.other("linked2").boot(t, lostLink)
			x.undo = func() { one.set(sound); other.set(sound) }
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "mlx5_4 port 1 is down", x.fourth.suggested(t, x.said, "samara node faults 'linked[1-2]' --evidence"))
			x.undo()
		}},
	"node-drifted": {in: nodeScene, node: "edited",
		make: bootsWith(func(r *fleet.Report) { r.Files.Drift = "/etc/hosts" }),
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "/etc/hosts", x.fourth.suggested(t, x.said, "samara node diff edited"))
			x.fixes(t, "samara node refresh edited")
		}},
	"files-stale": {in: nodeScene, node: "stale",
		make: bootsWith(func(r *fleet.Report) { r.Files.Failure = "write /etc/hosts: is a directory" }),
		fix:  repair},
	"agent-outdated": {in: nodeScene, node: "ancient",
		make: func(t *testing.T, x *trial) {
			x.boot(t, func(r *fleet.Report) { r.Health.Compared = false }, "--on-fault", "quarantine")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara reboot ancient --drain", "--yes") }},
	"wrong-mac": {in: nodeScene, node: "typo",
		make: func(t *testing.T, x *trial) {
			m := x.add(t, "--mac", "52:54:aa:bb:cc:d1")
			x.broadcast(t, m, "52:54:aa:bb:cc:d7", dhcpv4.WithMessageType(dhcpv4.MessageTypeDiscover),
				dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000:UNDI:002001")))
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "52:54:aa:bb:cc:d7", x.fourth.suggested(t, x.said, "samara node unknown"))
			x.undo()
			x.fixes(t, "samara node set typo --mac 52:54:aa:bb:cc:d7")
		}},
	"new-machine": {in: nodeScene, node: "swapped",
		make: func(t *testing.T, x *trial) {
			m := x.add(t, "--mac", "52:54:11:22:33:44", "--switch-port", "leaf1:swp7")
			x.broadcast(t, m, m.MAC, dhcpv4.WithMessageType(dhcpv4.MessageTypeDiscover),
				dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000:UNDI:002001")),
				dhcpv4.WithGeneric(dhcpv4.OptionRelayAgentInformation, []byte("\x01\x04swp7\x02\x05leaf1")))
		},
		fix: func(t *testing.T, x *trial) {
			mac := x.machines[x.node].MAC
			x.shows(t, "leaf1:swp7", x.fourth.suggested(t, x.said, "samara node unknown"))
			x.undo()
			x.fixes(t, "samara node set swapped --mac "+mac)
		}},
	"wrong-port": {in: nodeScene, node: "miswired",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "node", "add", "neighbour", "--switch-port", "leaf1:swp8")
			m := x.add(t, "--switch-port", "leaf1:swp9")
			x.broadcast(t, m, m.MAC, dhcpv4.WithMessageType(dhcpv4.MessageTypeDiscover),
				dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000:UNDI:002001")),
				dhcpv4.WithGeneric(dhcpv4.OptionRelayAgentInformation, []byte("\x01\x04swp8\x02\x05leaf1")))
		},
		fix: func(t *testing.T, x *trial) {
			x.undo()
			x.fixes(t, "samara node set miswired --switch-port PORT", "PORT=leaf1:swp8")
		}},
	"bmc-pool-full": {in: nodeScene, subject: "hall",
		make: func(t *testing.T, x *trial) {
			x.samara(t, "network", "set", "hall", "--bmc-pool", "10.77.0.231-10.77.0.231")
			m := x.other("pooled").add(t, "--bmc-address", "10.77.0.231")
			x.broadcast(t, m, "02:00:00:00:0b:0c", dhcpv4.WithMessageType(dhcpv4.MessageTypeDiscover))
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "02:00:00:00:0b:0c", x.fourth.suggested(t, x.said, "samara node unknown"))
			x.undo()
			x.fixes(t, "samara network set hall --bmc-pool FIRST-LAST", "FIRST-LAST=10.77.0.231-10.77.0.239")
		}},
	// Of its two fixes, the other one takes half an hour.
	"dhcp-conflict": {in: oldScene, node: "lured",
		make: func(t *testing.T, x *trial) {
			m := x.boot(t, sound)
			x.broadcast(t, m, m.MAC, dhcpv4.WithMessageType(dhcpv4.MessageTypeRequest),
				dhcpv4.WithOption(dhcpv4.OptServerIdentifier(lab.OwnAddress.AsSlice())),
				dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(m.Address.AsSlice())))
		},
		fix: func(t *testing.T, x *trial) { x.undo(); x.fixes(t, "samara network set hall --dhcp proxy") }},
	"user-ports": {in: nodeScene, node: "open",
		make: bootsWith(func(r *fleet.Report) { r.UserPorts = 80 }),
		fix:  func(t *testing.T, x *trial) { x.fixes(t, "samara reboot open --drain", "--yes") }},
	"disk-fallback": {in: nodeScene, node: "diskless",
		make: bootsWith(func(r *fleet.Report) { r.Disks.Fallback = "read /dev/nvme0n1p1: input/output error" }),
		fix: func(t *testing.T, x *trial) {
			x.fixes(t, "samara node disks diskless")
			x.fixes(t, "samara reboot diskless --drain", "--yes")
		}},
	"bmc-failed": {in: nodeScene, node: "unmanaged",
		make: func(t *testing.T, x *trial) {
			failed := fleet.BMCReport{State: fleet.BMCFailed, Failure: "the kernel finds no BMC (/dev/ipmi0)"}
			x.boot(t, func(r *fleet.Report) { r.BMC = failed }, "--ipmiwrite")
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara reboot unmanaged --drain", "--yes") }},
	// The first daily check comes late, so a command finds the fault.
	"bmc-unusable": {in: oldScene, node: "mistyped",
		make: func(t *testing.T, x *trial) {
			x.bootWithRedfish(t, 224, "--bmc-password", "wrong")
			x.shows(t, "rejects the user or password", []string{"power", "status", x.node})
		},
		fix: func(t *testing.T, x *trial) {
			x.shows(t, "at the last check, its BMC rejects", []string{"power", "soft", x.node, "--drain", "--dry-run"})
			x.fixes(t, "samara node set mistyped --bmc-user USER --bmc-password PASSWORD", "USER=admin", "PASSWORD=secret")
			x.shows(t, "redfish", x.fourth.suggested(t, x.said, "samara power check mistyped"))
		}},
	// The machine does not tell its BMC of a reboot, so the setting is corrected by hand, and the rollout only planned.
	"baseline-mismatch": {in: oldScene, node: "threaded",
		make: func(t *testing.T, x *trial) {
			bmc := x.bootWithRedfish(t, 221, "--bios", redfish.SMT+"=Disabled")
			x.undo = func() { bmc.SetBIOS(redfish.SMT, "Disabled") }
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "BIOS setting LogicalProc is Enabled instead of Disabled")
			x.shows(t, "bios.LogicalProc", x.fourth.suggested(t, x.said, "samara node hardware threaded --baseline"))
			x.samara(t, "cluster", "set", "--bios-write", "on")
			plan := x.fourth.suggested(t, x.said, "samara rollout start --bios threaded", "--dry-run")
			x.shows(t, "LogicalProc from Enabled to Disabled on threaded", plan)
			x.undo()
			x.samara(t, "node", "hardware", x.node, "--refresh")
		}},
	"baseline-unchecked": {in: oldScene, node: "unread",
		make: func(t *testing.T, x *trial) {
			bmc := x.bootWithRedfish(t, 222, "--bios", "LaterOption=On")
			x.undo = func() { bmc.SetBIOS("LaterOption", "On") } // as newer firmware does
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "the BIOS has none of that name")
			x.undo()
			x.fixes(t, "samara node hardware unread --refresh")
		}},
	"bios-pending": {in: oldScene, node: "staged",
		make: func(t *testing.T, x *trial) {
			bmc := x.bootWithRedfish(t, 223)
			bmc.SetPending(redfish.Profile, "Balanced")
			x.samara(t, "node", "hardware", x.node, "--refresh")
			x.undo = bmc.Rebooted
		},
		fix: func(t *testing.T, x *trial) {
			x.suggests(t, "SysProfile=Balanced")
			x.undo()
			x.fixes(t, "samara node hardware staged --refresh")
		}},
	"wipe-failed": {in: nodeScene, node: "rented",
		make: func(t *testing.T, x *trial) {
			m := x.boot(t, func(r *fleet.Report) {
				r.Disks.Inventory = "1"
				r.Inventory = &fleet.DiskInventory{Disks: []fleet.FoundDisk{{Name: "sda", Serial: "A"}}}
			})
			x.samara(t, "node", "wipe", x.node, "--serial", "A")
			c := x.voters[0].Client()
			defer c.Close()
			all, err := c.Wipes(t.Context(), x.node)
			must(t, err)
			result := &fleet.WipeResult{At: time.Now(), Disks: []fleet.ErasedDisk{{Serial: "A", Failure: "I/O error"}}}
			m.set(func(r *fleet.Report) { r.Wipe = &fleet.WipeReport{Order: all[0].ID, Result: result} })
		},
		fix: func(t *testing.T, x *trial) { x.fixes(t, "samara node wipe rented --cancel") }},
	"swarm-blocked": {in: nodeScene, node: "walled",
		make: bootsWith(func(r *fleet.Report) { r.Swarm.FromHTTPS, r.Swarm.FromOrigin = r.Swarm.FromOrigin, 0 }),
		fix:  func(t *testing.T, x *trial) { x.fixes(t, "samara reboot walled --drain", "--yes") }},
	// An agent reports a ban for an hour. This one stops at once. The suite swarmlab has real bans.
	"peer-banned": {in: nodeScene, subject: "10.77.0.199",
		make: func(t *testing.T, x *trial) {
			banned := []netip.Addr{netip.MustParseAddr(x.subject)}
			m := x.other("witness").boot(t, func(r *fleet.Report) { r.Swarm.BannedPeers = banned })
			x.undo = func() { m.set(sound) }
		},
		fix: undo},
}

func bootsWith(f fault) func(*testing.T, *trial) {
	return func(t *testing.T, x *trial) { x.boot(t, f) }
}

// repair removes the fault of a machine that runs.
func repair(_ *testing.T, x *trial) { x.machines[x.node].set(sound) }

func undo(_ *testing.T, x *trial) { x.undo() }

// samara runs a command that must succeed.
func (s *scene) samara(t *testing.T, args ...string) {
	t.Helper()
	s.voters[0].samara(t, args...)
}

// fixes runs a command that the problem suggests; see suggested.Command.
func (x *trial) fixes(t *testing.T, command string, values ...string) {
	t.Helper()
	x.samara(t, x.fourth.suggested(t, x.said, command, values...)...)
}

// suggests fails unless the problem has an advice.
func (x *trial) suggests(t *testing.T, advice string) {
	t.Helper()
	if !strings.Contains(x.said.out, advice) {
		t.Errorf("%s: %q lacks %q", x.Code, x.said.out, advice)
	}
}

// shows runs a command that must print a text, whatever its exit status.
func (s *scene) shows(t *testing.T, want string, args []string) {
	t.Helper()
	if got := s.voters[0].run(t, args...); !strings.Contains(got.out+got.stderr, want) {
		t.Errorf("samara %v: %v, want %q", args, got, want)
	}
}

// awaitOutput runs a command until it prints a text.
func (s *scene) awaitOutput(t *testing.T, want string, args []string) {
	t.Helper()
	eventually(t, fmt.Sprintf("samara %v to print %q", args, want), func() (bool, string) {
		got := s.voters[0].run(t, args...)
		return strings.Contains(got.out, want), got.String()
	})
}

// other returns a trial by which to add a node that does not have the problem.
func (s *scene) other(node string) *trial { return &trial{scene: s, cause: cause{node: node}} }

// add adds the node of the problem, with a machine that is off.
func (x *trial) add(t *testing.T, flags ...string) *machine {
	t.Helper()
	host, err := x.rack.AddNode(len(x.machines) + 1)
	must(t, err)
	x.machines[x.node] = &machine{Host: host}
	if !slices.Contains(flags, "--mac") {
		flags = append(flags, "--mac", host.MAC)
	}
	x.samara(t, append([]string{"node", "add", x.node},
		withDefaults(flags, "--ip", host.Address.String(), "--image", x.image(t, "good"))...)...)
	return x.machines[x.node]
}

// boot adds the node of the problem, and waits for the first report of its machine.
func (x *trial) boot(t *testing.T, f fault, flags ...string) *machine {
	t.Helper()
	m := x.add(t, flags...)
	x.reset(t, m, f)
	return m
}

// reset boots the machine of the problem, and waits for the first report of that boot.
func (x *trial) reset(t *testing.T, m *machine, f fault) {
	t.Helper()
	before, _, err := x.voters[0].Boot(t.Context(), x.node)
	must(t, err)
	m.switchOn(t, x.voters[0], f)
	eventually(t, x.node+" to report", func() (bool, string) {
		b, _, err := x.voters[0].Boot(t.Context(), x.node)
		return b.ID != "" && b.ID != before.ID && b.Reached(fleet.PhaseAgent), fmt.Sprint(b, err)
	})
}

// startBlocked starts the reboot of a node that waits for a profile whose only node never boots, and returns the name
// of that operation.
func (s *scene) startBlocked(t *testing.T, node, profile string) string {
	t.Helper()
	s.samara(t, "profile", "add", profile)
	s.samara(t, "node", "add", profile, "--profile", profile)
	s.samara(t, "node", "set", node, "--after", profile)
	return s.voters[0].detach(t, "reboot", node, "--drain")
}

func (x *trial) rollOutBadImage(t *testing.T, flags ...string) {
	t.Helper()
	x.boot(t, sound)
	x.samara(t, append([]string{"rollout", "start", x.image(t, badImage), x.node, "--name", x.subject, "--yes"},
		flags...)...)
}
