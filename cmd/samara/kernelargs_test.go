package main

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestCommasInKernelArguments(t *testing.T) {
	for _, want := range []string{
		"modprobe.blacklist=nouveau,nvidiafb",
		"quiet rd.driver.blacklist=nvidiafb,nouveau module_blacklist=a,b nouveau.modeset=0",
		"modprobe.blacklist=nouveau quiet",
		"~modprobe.blacklist=nouveau,nvidiafb ~quiet",
		"mitigations=auto,nosmt isolcpus=nohz,domain,2-7 pci=realloc=off,noaer samara.rescue",
		"vfio-pci.ids=10de:2330,abcd:0001 e1000.copybreak=0,0 threadirqs",
		"lustre.networks=tcp,o2ib nosmt",
		"iommu=pt nosmt intel_iommu=on nokaslr modprobe.blacklist=nouveau nosmt pci=noaer noapic",
		"mds=full,nosmt l1tf=flush,nosmt retbleed=auto,nosmt mitigations=off nosmt mitigations=auto nokaslr",
		"nouveau.modeset=0 fancy",
		"crashkernel=no nosmt",
		"console=tty0 console=ttyS1,115200n8 quiet",
	} {
		v := namedValue{fieldValue: &fieldValue{fieldFlag: fieldFlag{Field: fleet.Field{Path: "kernel_args"}}}}
		given := strings.ReplaceAll(want, " ", ",")
		if got, err := v.splitWords(given); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v, want %s", given, got, err, want)
		}
	}
}
