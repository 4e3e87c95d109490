package main

import (
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
)

func TestListsAreSplit(t *testing.T) {
	for _, c := range []struct {
		flag, given string
		want        []string // none for an error
		warnings    int
	}{
		{"kernelargs", "quiet,splash\nnosmt\n", []string{"quiet", "splash", "nosmt"}, 0},
		{"kernelargs", "quiet\r\n\r\nconsole=ttyS0,115200\r", []string{"quiet", "console=ttyS0,115200"}, 0},
		{"kernelargs", "a b=1,c\r\nd=2,e", []string{"a", "b=1,c", "d=2,e"}, 0},
		{"kernelargs", "console=tty0,console=ttyS1,115200", []string{"console=tty0", "console=ttyS1,115200"}, 0},
		{"kernelargs", "modprobe.blacklist=nouveau,nvidiafb", []string{"modprobe.blacklist=nouveau,nvidiafb"}, 0},
		{"kernelargs", `quiet,dyndbg="file x.c,y +p",nosmt`, []string{"quiet", `dyndbg="file x.c,y +p"`, "nosmt"}, 0},
		{"kernelargs", `"acpi_osi=Windows 2012"`, []string{`"acpi_osi=Windows 2012"`}, 0},
		{"kernelargs", `"a=1,b",c`, []string{"a=1,b", "c"}, 1},
		{"kernelargs", "a=1,b", []string{"a=1", "b"}, 1},
		{"kernelargs", "rootflags=noatime,ro", []string{"rootflags=noatime", "ro"}, 1},
		{"kernelargs", "lustre.networks=tcp,o2ib", []string{"lustre.networks=tcp,o2ib"}, 1},
		{"kernelargs", "quiet,splash nosmt", []string{"quiet,splash", "nosmt"}, 1},
		{"kernelargs", `a="b`, nil, 0},
		{"kernelargs", "iommu=pt,nosmt", []string{"iommu=pt", "nosmt"}, 1},
		{"kernelargs", "iommu=pt,nofancy", []string{"iommu=pt,nofancy"}, 1},
		{"kernelargs", "mitigations=auto,nosmt", []string{"mitigations=auto,nosmt"}, 0},
		{"kernelargs", "crashkernel=512M,high,quiet", []string{"crashkernel=512M,high", "quiet"}, 0},
		{"kernelargs", "crashkernel=512M,fancy", []string{"crashkernel=512M", "fancy"}, 1},
		{"kernelargs", "console=uart8250,io,0x3f8,115200n8", []string{"console=uart8250,io,0x3f8,115200n8"}, 0},
		{"kernelargs", "driver_async_probe=nvme,mlx5_core", []string{"driver_async_probe=nvme,mlx5_core"}, 0},
		{"kernelargs", "\r\n", nil, 0},
		{"tagadd", " ", nil, 0},
		{"nettagadd", "\t\n", nil, 0},
		{"tag", "", nil, 0},
		{"interface-tag", "UNSET", nil, 0},
		{"bmc-tag", "UNDEF", nil, 0},
		{"profile", "a, b\r\nc", []string{"a", "b", "c"}, 0},
		{"tagadd", "a=1,b=2\r\nc=x y,z\r", []string{"a=1", "b=2", "c=x y,z"}, 0},
		{"tagadd", "\"a=1,b=\"\"2\n3\",c=4", []string{"a=1,b=\"2\n3", "c=4"}, 0},
		{"tagadd", `a=say "b,c=d"`, []string{`a=say "b,c=d"`}, 0},
		{"tagadd", "a=1,2,b=3", []string{"a=1,2", "b=3"}, 1},
		{"tagadd", "slurm=CPUs=4,Weight=2", []string{"slurm=CPUs=4", "Weight=2"}, 1},
		{"tagadd", "opts=rw,vers=4", []string{"opts=rw", "vers=4"}, 0},
		{"tagadd", "a=1\na=2", nil, 0},
		{"filesystem-options", "-O a,b", []string{"-O", "a", "b"}, 1},
		{"filesystem-options", "-Estride=16,discard", []string{"-Estride=16", "discard"}, 1},
		{"filesystem-options", "-m,0,-F,--label,x", []string{"-m", "0", "-F", "--label", "x"}, 0},
		{"filesystem-options", `-O,"a,b"`, []string{"-O", "a,b"}, 0},
		{"tagadd", "motd=one\ntwo", nil, 0},
		{"tag", "motd=one,a=\"\ntwo", []string{"motd=one,a=\"\ntwo"}, 0},
	} {
		var flags fieldFlags
		cmd := new(cobra.Command)
		flags.add(new(app), cmd, fleet.ObjectNode)
		err := cmd.Flags().Set(c.flag, c.given)
		v := cmd.Flag(c.flag).Value.(*namedValue)
		if err == nil && !slices.Equal(v.words, c.want) || (err != nil) != (c.want == nil) || len(v.warnings) != c.warnings {
			t.Errorf("--%s %q: got %q, %q, %v; want %q and %d warnings",
				c.flag, c.given, v.words, v.warnings, err, c.want, c.warnings)
		}
	}
}

func TestOtherListsKeepAllLines(t *testing.T) {
	cmd, _, err := newRoot(hostEnvironment()).Find([]string{"network", "set"})
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.ParseFlags([]string{"--dns", "a,b\r\nc\r", "--server", "d\ne"}); err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string][]string{"dns": {"a", "b", "c"}, "server": {"d", "e"}} {
		if got, err := cmd.Flags().GetStringSlice(flag); err != nil || !slices.Equal(got, want) {
			t.Errorf("--%s: got %q, %v, want %q", flag, got, err, want)
		}
	}
}
