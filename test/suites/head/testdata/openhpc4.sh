#!/bin/sh
# Writes the files of a made-up site in the shape of OpenHPC 4's recipe for Warewulf 4.6, without its image rocky.
# Run it in the root directory of the head node, with the head node's address. There, munge has the ids 981.
set -eu
put() { mkdir -p "$(dirname "$1")" && cat >"$1"; }
net=${1%.*}

put etc/warewulf/warewulf.conf <<END
ipaddr: $1
netmask: 255.255.255.0
network: $net.0
dhcp: {enabled: true, template: static, range start: $net.0, range end: static}
nfs:
  enabled: true
  export paths:
    - {path: /home, export options: "rw,sync"}
    - {path: /opt, export options: "ro,sync"}
END
put etc/warewulf/nodes.conf <<END
nodeprofiles:
  default:
    system overlay: [wwinit, wwclient, fstab, hostname, ssh.host_keys, resolv, udev.netname, NetworkManager, ignition]
    runtime overlay: [hosts, ssh.authorized_keys]
    kernel: {args: [crashkernel=no]}
    root: initramfs
    ipxe template: default
    resources:
      fstab:
        - {spec: "warewulf:/home", file: /home, vfstype: nfs, mntops: "defaults,nofail"}
        - {spec: "warewulf:/opt", file: /opt, vfstype: nfs, mntops: "defaults,nofail,ro"}
  nodes:
    profiles: [default]
    system overlay: [nodeconfig, localtime]
    runtime overlay: [syncuser]
    tags: {ntpserver: $1, slurmctld: $1}
    network devices:
      default: {device: eth0, netmask: 255.255.255.0, gateway: $1, tags: {DNS: $net.253}}
nodes:
  n1:
    profiles: [nodes]
    image name: rocky
    network devices:
      default: {hwaddr: "02:77:00:00:00:0b", ipaddr: $net.11}
END

mkdir -p srv/warewulf/overlays/nodeconfig/rootfs
cd srv/warewulf/overlays/nodeconfig/rootfs
echo 'server {{ .Tags.ntpserver }} iburst' | put etc/chrony.conf.ww
echo 'SLURMD_OPTIONS="--conf-server {{ .Tags.slurmctld }}"' | put etc/sysconfig/slurmd.ww
echo mia:100000:65536 | put etc/subuid
printf '[Unit]\nAfter=wwclient.service\nWants=wwclient.service\n' | put etc/systemd/system/sshd.service.d/wwclient.conf
install -d -m 700 -o 981 -g 981 etc/munge
install -m 400 -o 981 -g 981 "$OLDPWD/etc/munge/munge.key" etc/munge
