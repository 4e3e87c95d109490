package cmdline

import (
	"strings"

	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// Drivers are the kernel modules in the arguments of dracut (dracut.cmdline(7)).
type Drivers struct {
	Blacklist []string // not loaded for a device
	Pre       []string // loaded before udev loads the drivers of devices
	Post      []string // loaded after that, and not for a device
}

// add adds the modules of an argument, if it is one for drivers. It also takes the names that dracut has deprecated,
// which the manuals of vendors still give.
func (d *Drivers) add(key, value string) {
	var list *[]string
	switch key {
	case "rd.driver.blacklist", "rdblacklist":
		list = &d.Blacklist
	case "rd.driver.pre", "rdloaddriver":
		list = &d.Pre
	case "rd.driver.post", "rdinsmodpost":
		list = &d.Post
	default:
		return
	}
	for name := range strings.SplitSeq(value, ",") {
		if isModuleName(name) {
			*list = orderedset.Add(*list, name)
		}
	}
}

// isModuleName reports whether a module can have a name. Such a name needs no quoting in any file.
func isModuleName(name string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
	return name != "" && name[0] != '-' && strings.Trim(name, allowed) == ""
}
