#!/bin/sh
# The init of a switch, whose uplink is eth0. Each argument is a port: VLAN:CARD, or VLAN:CARD:CARD for an LACP group.
set -eu
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
modprobe -a virtio_pci virtio_net 8021q bridge
modprobe bonding max_bonds=0 mode=802.3ad lacp_rate=fast miimon=100
brctl addbr br0
brctl addif br0 eth0
ip link set eth0 up
ip link set br0 up

# A bond without a partner uses a port alone, and sends an LACPDU only every 30 s. So the group is in the bridge only
# while it has a partner, and its ports are reset while it has none, as by a machine that starts.
# usage: watch BOND DEVICE CARD...
watch() {
	bond=$1 device=$2 joined=no alone=0
	shift 2
	while sleep 1; do
		read -r partner <"/sys/class/net/$bond/bonding/ad_partner_mac" || partner=
		case $partner/$joined in
		*[1-9a-f]*/no) brctl addif br0 "$device" && joined=yes alone=0 && echo "$bond has the partner $partner" ;;
		*[1-9a-f]*/yes) ;;
		*/yes) brctl delif br0 "$device" && joined=no && echo "$bond has no partner" ;;
		*)
			alone=$((alone + 1))
			[ $((alone % 6)) = 0 ] || continue
			for card; do ip link set "$card" down; done
			sleep 0.3
			for card; do ip link set "$card" up; done
			;;
		esac
	done
}

# usage: port VLAN CARD...
port() {
	vlan=$1 below=$2
	shift
	if [ $# -gt 1 ]; then
		below=bond${1#eth}
		echo "+$below" >/sys/class/net/bonding_masters
		for card; do echo "+$card" >"/sys/class/net/$below/bonding/slaves"; done
	fi
	ip link set "$below" up
	device=$below
	if [ "$vlan" != 0 ]; then
		device=$below.$vlan
		ip link add link "$below" name "$device" type vlan id "$vlan"
		ip link set "$device" up
	fi
	if [ $# -gt 1 ]; then
		watch "$below" "$device" "$@" &
	else
		brctl addif br0 "$device"
	fi
}

for settings; do
	# shellcheck disable=SC2046 # the settings are words
	port $(echo "$settings" | tr : ' ')
done
echo "the switch is up"
exec sleep 2147483647
