# shellcheck shell=bash
# What record and record-cf7c2ef share. They run an earlier samara in namespaces of their own, and keep what it wrote.

suite=$(dirname "$(realpath "$0")")

# build COMMIT COMMAND... sets commit, and binary to the bin/samara that the command builds in a copy of that commit.
# SAMARA_BINARY names one that is built already.
build() {
	commit=$(git -C "$suite" rev-parse --verify "$1^{commit}")
	shift
	work=$(mktemp -d)
	trap 'stop; rm -rf "$work"' EXIT
	binary=$(realpath -m "${SAMARA_BINARY:-$work/source/bin/samara}")
	if [ -z "${SAMARA_BINARY:-}" ]; then
		mkdir "$work/source"
		git -C "$suite/../../.." archive "$commit" | tar -x -C "$work/source"
		(cd "$work/source" && "$@")
	fi
}

# isolated FUNCTION runs a function in the directory $work, with a network and mounts of its own. The controller has
# 10.1.0.1 on the interface head, and the interface machine is at the other end of its cable.
isolated() {
	export suite commit work binary
	# shellcheck disable=SC2046 # names of functions
	export -f $(compgen -A function)
	unshare --net --mount bash -euo pipefail -c "
		trap stop EXIT
		cd \"\$work\"
		ip link set lo up
		ip link add head type veth peer name machine
		ip address add 10.1.0.1/24 dev head
		ip link set head up
		ip link set machine up
		$1"
}

samara() { "$binary" --socket "$work/socket" "$@"; }

get() { curl --silent --show-error --fail-with-body --unix-socket "$work/socket" "http://localhost$1"; }

# await COMMAND... repeats a command until it succeeds, for a minute.
await() {
	for _ in {1..600}; do
		if "$@" &>"$work/await"; then return; fi
		sleep 0.1
	done
	cat "$work/await" "$work/serve.log" >&2
	echo "$*: still fails" >&2
	return 1
}

# answers PATH FILTER succeeds if a filter of jq is true for what the controller answers.
answers() { get "$1" | jq --exit-status "$2"; }

serve() {
	"$binary" --socket "$work/socket" serve --dir "$1" --interface head 2>>"$work/serve.log" &
	serving=$!
	await answers /v1/status .quorum
}

stop() {
	if [ -n "${serving:-}" ]; then
		kill "$serving"
		wait "$serving"
	fi
	serving=
}

# hide_busybox keeps the rescue shell out of initramfs, until /bin/busybox is unmounted.
hide_busybox() { mount --bind /dev/null /bin/busybox; }

# put FILE writes standard input to a file, and makes its directory.
put() { install -D -m 644 /dev/stdin "$1"; }

# add_kernel ROOT RELEASE adds the header of a kernel for amd64 to a root filesystem. It needs no modules.
add_kernel() {
	local file=$1/boot/vmlinuz-$2
	head -c 4096 /dev/zero | put "$file"
	poke() { printf %b "$2" | dd of="$file" bs=1 seek=$(($1)) conv=notrunc status=none; }
	poke 0x202 HdrS
	poke 0x20e '\x00\x08' # where the release is, from 0x200
	poke 0x236 '\x01'     # 64 bits
	poke 0xa00 "$2 "
	put "$1/lib/modules/$2/modules.dep" </dev/null
	printf 'kernel/%s.ko\n' fs/squashfs/squashfs fs/overlayfs/overlay drivers/block/loop |
		put "$1/lib/modules/$2/modules.builtin"
}

# make_root ROOT makes the least root filesystem that can be imported.
make_root() {
	printf '#!/bin/sh\n' | install -D /dev/stdin "$1/sbin/init"
	add_kernel "$1" 6.1.0-9-test
}

# ssh_key NAME writes a new public key to NAME.pub.
ssh_key() { ssh-keygen -q -t ed25519 -N '' -C "$1" -f "$1"; }

# propose KIND COMMAND sends an entry to the leader in the directory data as a follower does, whose state may be old.
# So the log gets refused entries, and entries that need more machines. Each script has its own encode_entry.
propose() {
	local head
	head=$(printf '"kind":"%s","at":"%s","id":"%s"' "$1" "$(date -u +%FT%TZ)" "r$RANDOM$RANDOM")
	encode_entry "$head" "$2" | curl --silent --show-error --write-out '\n' --data-binary @- \
		--cacert data/keys/ca.crt --cert data/keys/controller.crt --key data/keys/controller.key \
		--header 'Content-Type: application/octet-stream' https://10.1.0.1:7600/v1/peer/propose
}

# every_setting NODE adds a node with every setting that cf7c2ef has, but for how long it seeds.
every_setting() {
	samara node add "$1" --comment 'every setting' --profile default,gpu --cluster hall --image debian:1 \
		--mac 52:54:00:00:00:10 --ip 10.1.0.30 --type ethernet --netdev eno1 --netmask 255.255.255.0 \
		--gateway 10.1.0.253 --ipaddr6 fd00:1::30 --prefixlen6 56 --gateway6 fd00:1::1 --mtu 9000 --onboot \
		--nettagadd DNS1=10.1.0.53 --nettagadd '"route1=10.9.0.0/16,10.1.0.252"' --primarynet default \
		--kernelversion 6.1.0-9-test --kernelargs '~quiet,nosmt' --init /sbin/init --root tmpfs \
		--system-overlays issue --runtime-overlays '~chrony' --tagadd reseed=tag --resource 'reseed={"why":[1,"<a>"]}' \
		--ipmiaddr 10.3.0.30 --ipminetmask 255.255.255.0 --ipmigateway 10.3.0.254 --ipmiuser root \
		--ipmipass throw-away-of-node --ipmiport 6230 --ipmiinterface lanplus --ipmivlan 30 --ipmiescapechar '^' \
		--ipmiwrite --ipmitemplate ipmitool.tmpl --ipmitagadd slot=3 \
		--diskname /dev/sda --diskwipe --partname scratch --partnumber 1 --partsize 1024 --partstart 2 \
		--parttype 0fc63daf-8483-4772-8e79-3d69d8477de4 --partguid 11111111-2222-4333-8444-555555555555 \
		--partwipe --partcreate --partresize --fsname /dev/disk/by-partlabel/scratch --fsformat xfs \
		--fspath /scratch --fswipe --fslabel scratch --fsuuid 66666666-7777-4888-9999-000000000000 \
		--fsoptions=-K --fsmountoptions noatime \
		--rack r2 --switch-port Gi1/0/7 --upload-limit 100000000 --group blue --asset 4711
}
