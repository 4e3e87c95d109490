#!/bin/sh
# Writes the files of a made-up site in the shape of OpenHPC 3's recipe for Warewulf 4.5, without its image rocky-9.4.
# Run it in the root directory of the head node, with the head node's address. There, munge has the ids 981.
set -eu
put() { mkdir -p "$(dirname "$1")" && cat >"$1"; }
net=${1%.*}

put etc/warewulf/warewulf.conf <<END
WW_INTERNAL: 45
ipaddr: $1
netmask: 255.255.255.0
network: $net.0
dhcp: {enabled: true, range start: $net.11, range end: $net.14}
nfs:
  enabled: true
  export paths:
    - {path: /home, export options: "rw,sync", mount options: defaults, mount: true}
    - {path: /opt, export options: "ro,sync", mount options: defaults, mount: true}
END
put etc/warewulf/nodes.conf <<END
WW_INTERNAL: 45
nodeprofiles:
  default:
    network devices:
      default: {netmask: 255.255.255.0, tags: {DNS: $net.253}}
nodes:
  n1:
    profiles: [default]
    container name: rocky-9.4
    network devices:
      default: {hwaddr: "02:77:00:00:00:0b", ipaddr: $net.11}
END

# The recipe changes the overlay generic. Its hosts file has the head node's name in place of the name warewulf.
mkdir -p srv/warewulf/overlays/generic/rootfs
cd srv/warewulf/overlays/generic/rootfs
put etc/hosts.ww <<'END'
127.0.0.1 localhost
{{ .Ipaddr }} head1
END
for file in passwd group; do
	printf '{{ IncludeFrom .Container "/etc/%s" }}\n{{ Include "/etc/%s" }}\n' $file $file | put etc/$file.ww
done
echo "server $1 iburst" | put etc/chrony.conf
echo "SLURMD_OPTIONS=\"--conf-server $1\"" | put etc/sysconfig/slurmd
echo mia:100000:65536 | put etc/subuid
install -d -m 700 -o 981 -g 981 etc/munge
install -m 400 -o 981 -g 981 "$OLDPWD/etc/munge/munge.key" etc/munge
