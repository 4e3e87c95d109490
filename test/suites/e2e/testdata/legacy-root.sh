#!/bin/sh
# Makes the Debian 12 in the directory $1 enforce SELinux, and removes what takes long to pack and is not used.
set -eu
cd "$1"
release=$(ls usr/lib/modules)

sed -i 's/^SELINUX=.*/SELINUX=enforcing/' etc/selinux/config
chroot . sh -e <<'PAGE'
echo '(allow domain kernel_t (fd (use)))' >/tmp/overlay_root.cil
semodule --noreload --install /tmp/overlay_root.cil
PAGE

find "usr/lib/modules/$release/kernel" -type f |
	grep -Ev '/(squashfs|overlay|loop|virtio[a-z_-]*|(net_)?failover|ext4|jbd2|mbcache|xfs|(lib)?crc[a-z0-9_-]*)\.ko' |
	grep -Ev '/(dm-mod|dm-crypt|xts|ecb|aesni-intel|crypto_simd|cryptd)\.ko' |
	grep -Ev '/(autofs4|configfs|fuse|nfnetlink|nvme(-core)?|t10-pi|md-mod|raid0|softdog|watchdog)\.ko' | xargs rm
chroot . depmod "$release"
rm -rf var/lib/selinux/* var/lib/dpkg usr/share/selinux usr/lib/udev/hwdb.* usr/lib/*/gconv usr/lib/*/perl-base \
	usr/bin/perl* usr/lib/apt usr/lib/*/libapt* usr/lib/*/libicu* usr/sbin/xfs_scrub usr/lib/python3* usr/bin/python3* \
	usr/lib/systemd/system/*.wants/systemd-hwdb-update.service
