package kmod

// DiskDrivers returns the drivers of local disks and of their buses, whether a kernel has them or not. Fibre Channel,
// iSCSI and NVMe over fabrics are not among them: other machines may share those disks.
func DiskDrivers() []string {
	return []string{
		"nvme", "vmd", "sd_mod",
		// SATA and ATA
		"ahci", "ahci_platform", "ahci_seattle", "ahci_xgene", "ata_piix", "ata_generic", "sata_mv", "sata_nv",
		"sata_sil", "sata_sil24", "pata_amd", "pata_atiixp",
		// SAS and RAID controllers
		"mpt3sas", "mpi3mr", "mptsas", "megaraid_sas", "smartpqi", "hpsa", "aacraid", "arcmsr", "pm80xx", "mvsas",
		"isci", "hisi_sas_v2_hw", "hisi_sas_v3_hw", "3w_9xxx", "3w_sas",
		// virtual machines
		"virtio_pci", "virtio_mmio", "virtio_blk", "virtio_scsi", "vmw_pvscsi", "mptspi", "sym53c8xx", "hv_vmbus",
		"hv_storvsc", "pci_hyperv", "xen_blkfront",
		// eMMC and USB
		"mmc_block", "sdhci_pci", "sdhci_acpi", "sdhci_of_dwcmshc", "dw_mmc_bluefield",
		"xhci_pci", "xhci_plat_hcd", "ehci_pci", "usb_storage", "uas",
	}
}
