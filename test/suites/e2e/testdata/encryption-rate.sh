# Prints the rates at which a node writes to its encrypted scratch, and to a plain mapping that cryptsetup makes of the
# same blocks with the same cipher. They take turns in going first. This destroys the scratch filesystem.
set -eu
umount /scratch
ours=samara-scratch
sector=$(blockdev --getss /dev/mapper/$ours)
cryptsetup open --type plain --shared --cipher aes-xts-plain64 --key-size 512 --key-file /dev/urandom \
	--sector-size "$sector" --offset 2048 --size "$(blockdev --getsz /dev/mapper/$ours)" /dev/md/scratch baseline

# write prints the milliseconds that 64 MiB take.
write() {
	began=$(date +%s%N)
	dd if=/dev/zero of="/dev/mapper/$1" bs=4M count=16 oflag=direct status=none
	echo "$1 $((($(date +%s%N) - began) / 1000000))"
}

write $ours >/dev/null # which allocates the blocks in the files of the drives
for _ in 1 2 3 4 5 6 7 8; do
	for name in $ours baseline baseline $ours; do write $name; done
done | awk -v ours=$ours '{ms[$1] += $2; mib[$1] += 64} END {
	for (name in ms) printf "%s: %.1f MiB/s; ", name, mib[name] * 1000 / ms[name]
	printf "ratio %.3f\n", ms["baseline"] / ms[ours]
}'
