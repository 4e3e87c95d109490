#!/bin/sh
# The init of a machine that has its root filesystem on a disk: the same squashfs, under an overlay in RAM, as on a node.
b=/bin/busybox
$b mount -t devtmpfs dev /dev
# Kernel releases differ in whether virtio needs virtio_ring, or the reverse.
for m in virtio_ring virtio virtio_ring virtio_pci_modern_dev virtio_pci_legacy_dev virtio_pci virtio_blk squashfs overlay; do
	[ ! -e /modules/$m.ko ] || $b insmod /modules/$m.ko
done
$b mount -t tmpfs tmpfs /run
$b mkdir /run/root /run/upper /run/work
$b mount -t squashfs -o ro /dev/vda /image
$b mount -t overlay -o lowerdir=/image,upperdir=/run/upper,workdir=/run/work overlay /run/root
echo disk >/run/root/etc/hostname
exec $b switch_root /run/root /sbin/init
