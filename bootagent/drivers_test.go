package bootagent

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/bootagent/cmdline"
)

func TestArgumentsOfDracutReachTheImage(t *testing.T) {
	const (
		blacklist = blacklistFile + ": "
		coldplug  = coldplugDropIn + ": [Service]\n"
		post      = blacklist + "blacklist a\n" + coldplug + "ExecStartPost=-udevadm settle\nExecStartPost=-modprobe -a a\n"
	)
	for line, want := range map[string]string{
		"quiet modprobe.blacklist=a rd.driver.pre=":     "",
		"rd.driver.blacklist=a,b rd.driver.blacklist=c": blacklist + "blacklist a\nblacklist b\nblacklist c\n",
		"rdblacklist=nouveau":                           blacklist + "blacklist nouveau\n",
		"rd.driver.pre=vfio-pci rdloaddriver=b":         coldplug + "ExecStartPre=-modprobe -a vfio-pci b\n",
		`rd.driver.pre="a b,-r,c%ic,d"`:                 coldplug + "ExecStartPre=-modprobe -a d\n",
		"rd.driver.post=a":                              post,
		"rdinsmodpost=a":                                post,
	} {
		args, _ := cmdline.Parse(line) // the line lacks Samara's own arguments
		got := ""
		for _, f := range driverFiles(args.Drivers) {
			_, text, _ := strings.Cut(string(f.Content), "\n")
			got += f.Path + ": " + text
		}
		if got != want {
			t.Errorf("%s: got\n%s\nwant\n%s", line, got, want)
		}
	}
}
