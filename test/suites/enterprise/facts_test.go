// Package enterprise compares the product with published facts about Enterprise Linux 8, 9 and 10, none of which the
// tests can boot.
//
// The facts about kernels are from the configurations of AlmaLinux 8.10, 9.7 and 10.1 in oracle/kconfigs. The others
// are from the descriptions of images of RHEL 8.10, 9.5 and 10.0 in osbuild/manifest-db. Both are on GitHub.
package enterprise

import "strings"

// A release has the facts in which the releases differ.
type release struct {
	kernel  string   // for x86-64
	options []string // of the kernel, besides commonOptions

	squashfs, initramfs string // the best compressions that these options allow
}

const security = "CONFIG_LSM="

var releases = map[string]release{
	"8": {
		kernel:    "4.18.0-553.97.1.el8_10.x86_64",
		options:   []string{"# CONFIG_SQUASHFS_ZSTD is not set", security + `"yama,integrity,selinux,bpf"`},
		squashfs:  "gzip",
		initramfs: "gzip",
	},
	"9": {
		kernel: "5.14.0-611.26.1.el9_7.x86_64",
		options: []string{
			"CONFIG_SQUASHFS_ZSTD=y", "CONFIG_RD_ZSTD=y", security + `"landlock,lockdown,yama,integrity,selinux,bpf"`,
		},
		squashfs:  "zstd",
		initramfs: "zstd",
	},
	"10": {
		kernel: "6.12.0-124.29.1.el10_1.x86_64",
		options: []string{
			"CONFIG_SQUASHFS_ZSTD=y", "CONFIG_RD_ZSTD=y", security + `"lockdown,yama,integrity,selinux,bpf,landlock"`,
		},
		squashfs:  "zstd",
		initramfs: "zstd",
	},
}

// What all three releases have. The lists of options, packages and units have only the names that matter to Samara.
var (
	commonOptions = strings.Fields(`CONFIG_SQUASHFS=m CONFIG_SQUASHFS_ZLIB=y CONFIG_SQUASHFS_XZ=y CONFIG_SQUASHFS_XATTR=y
		CONFIG_OVERLAY_FS=m CONFIG_BLK_DEV_LOOP=m CONFIG_TMPFS_XATTR=y CONFIG_RD_GZIP=y CONFIG_SECURITY_SELINUX=y`)

	packages = strings.Fields(`NetworkManager chrony dbus dosfstools e2fsprogs hostname iproute kernel kernel-modules kmod
		linux-firmware mdadm nfs-utils openssh-clients openssh-server pciutils procps-ng systemd systemd-udev util-linux
		xfsprogs`)

	// enabledUnits are those of a minimal installation. None of the images has systemd-networkd.
	enabledUnits = strings.Fields(`NetworkManager.service chronyd.service rsyslog.service sshd.service sssd.service`)

	// No package of the distribution creates a user for Slurm or munge.
	users = strings.Fields(`root bin daemon adm nobody dbus sshd chrony sssd tss polkitd systemd-coredump`)
)

const (
	osRelease = "ID=\"rhel\"\nID_LIKE=\"fedora\"\n"

	// installedFstab has the form of that of an installed machine.
	installedFstab = "UUID=0a0a0a0a-1111-2222-3333-444444444444 / xfs defaults 0 0\n" +
		"UUID=AB12-CD34 /boot/efi vfat defaults,uid=0,gid=0,umask=077,shortname=winnt 0 2\n"
)

// The modules that any of the kernels has for x86-64 or arm64. The drivers of desktops, embedded boards, switches,
// USB adapters and shared storage are left out.
var (
	networkDrivers = strings.Fields(`8139cp 8139too alx amd_xgbe atlantic be2net bnx2 bnx2x bnxt_en cxgb4 cxgb4vf e1000
		e1000e ena enic fm10k genet gve hclge hclgevf hinic hns3 hns_enet_drv i40e iavf ice idpf igb igbvf igc ionic ixgbe
		ixgbevf lan743x liquidio liquidio_vf mana mlx4_en mlx5_core mlxbf_gige myri10ge netxen_nic nfp nicpf nicvf
		octeon_ep octeon_ep_vf qcom_emac qede qla3xxx r8169 rvu_nicpf rvu_nicvf sfc sfc_siena tg3 xgene_enet xgene_enet_v2`)

	diskDrivers = strings.Fields(`aacraid ahci ahci_platform ahci_seattle ahci_xgene ata_generic ata_piix
		dw_mmc_bluefield hisi_sas_v2_hw hisi_sas_v3_hw hpsa hv_storvsc megaraid_sas mpi3mr mpt3sas mptsas mptspi nvme
		sd_mod sdhci_acpi sdhci_of_dwcmshc sdhci_pci smartpqi virtio_scsi vmw_pvscsi xhci_plat_hcd`)
)
