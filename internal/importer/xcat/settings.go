package xcat

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// convertSettings converts what nodes and groups have alike.
func (v *view) convertSettings() {
	for _, name := range []string{"room", "unit", "height", "chassis", "slot", "serial", "mtm", "asset"} {
		v.set("tags."+name, v.get(name))
	}
	if rack := v.get("rack"); rack.text != "" {
		name := migrate.PlainName(rack.text)
		if v.set("rack", value{name, rack.at}); name != rack.text {
			v.note(migrate.Changed, rack.at, "rack", fmt.Sprintf("%q is renamed to %s", rack.text, name))
		}
	}
	if arch := v.get("arch"); arch.text != "" {
		name, ok := map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[arch.text]
		if v.set("arch", value{name, arch.at}); !ok {
			v.note(migrate.Unsupported, arch.at, "arch", "Samara boots x86_64 and aarch64, and not "+arch.text)
		}
	}
	if logs := v.get("consoleenabled"); logs.text == "1" {
		v.set("bmc.console", value{"true", logs.at})
	}
	v.convertBMC()
	v.convertKernelArgs(v.convertImage())
	// nodeset records there what the node boots next. After an installation, that is its disk.
	switch state := v.get("currstate"); strings.Split(state.text, " ")[0] {
	case "boot", "install", "sysclone":
		v.set(migrate.LocalBoot, value{"true", state.at})
	case "iscsiboot":
		v.note(migrate.Unsupported, state.at, "currstate", "Samara does not boot nodes from iSCSI")
	}
	if v.of.Kind == fleet.ObjectNode {
		comment := v.expanded("usercomment", v.take(v.layers[0], "usercomment")) // which is not inherited
		v.set("comment", value{strings.Join(strings.Fields(comment.text), " "), comment.at})
		v.convertSwitchPort()
	}
}

func (v *view) convertSwitchPort() {
	name, port := v.get("switch"), v.get("switchport")
	if name.text != "" && port.text != "" {
		v.set("switch_port", value{name.text + ":" + port.text, port.at})
	} else if name.text+port.text != "" {
		v.note(migrate.NotTaken, cmp.Or(name.at, port.at), "switch", "it takes both switch and switchport")
	}
}

// method returns how xCAT switches the machine.
func (v *view) method() value {
	power, mgt := v.get("power"), v.get("mgt")
	if power.text != "" {
		return power
	}
	return mgt
}

// bmcTable returns the table that describes the BMC; "" if xCAT switches the machine otherwise.
func (v *view) bmcTable() string {
	return map[string]string{"": "ipmi", "ipmi": "ipmi", "openbmc": "openbmc", "redfish": "openbmc"}[v.method().text]
}

func (v *view) bmcAttribute(name string) value {
	if table := v.bmcTable(); table != "" {
		return v.get(name, table+"."+name)
	}
	return value{}
}

// passwdKey returns the row of the table passwd that has the credentials for the BMC of a node, or "".
func (v *view) passwdKey() string {
	if v.bmcAttribute("bmc").text == "" || v.bmcAttribute("bmcpassword").text != "" {
		return ""
	}
	if v.bmcTable() == "ipmi" && v.bmcAttribute("bmcusername").text != "" { // getIPMIAuth takes both or neither
		return ""
	}
	return v.bmcTable()
}

func (v *view) convertBMC() {
	method := v.method()
	switch table := v.bmcTable(); {
	case table == "":
		v.note(migrate.NotTaken, method.at, "mgt", "Samara does not switch machines by "+method.text+
			"; a program of the site can, with the setting bmc.template")
		return
	case table == "openbmc":
		v.set("bmc.driver", value{fleet.BMCRedfish, method.at})
		v.note(migrate.Changed, method.at, "mgt", "the BMC is asked by Redfish, and its certificate is verified; "+
			"see the setting bmc.certificate")
	case method.text != "":
		v.set("bmc.driver", value{fleet.BMCLANPlus, method.at})
	}
	v.set("bmc.user", v.bmcAttribute("bmcusername"))
	v.set("bmc.password", v.bmcAttribute("bmcpassword"))
	if vlan := v.bmcAttribute("bmcvlantag"); vlan.text != "off" {
		v.set("bmc.vlan", vlan)
	}
	bmc := v.bmcAttribute("bmc")
	names := splitList(bmc.text)
	if len(names) == 0 || v.of.Kind != fleet.ObjectNode {
		return
	}
	if len(names) > 1 {
		v.note(migrate.NotTaken, bmc.at, "bmc", "further BMCs of a node; it has one here")
	}
	if a := v.resolve(names[0]); a.IsValid() {
		v.set("bmc.address", value{a.String(), bmc.at})
	} else if dottedNumbers.MatchString(names[0]) {
		v.note(migrate.NotTaken, bmc.at, "bmc", whyNoAddress(names[0]))
	} else if v.bmcNIC(v.perNIC("nicips"), v.perNIC("nictypes")) == "" {
		v.note(migrate.NotTaken, bmc.at, "bmc", "no file has the address of its host name; "+addHostsFile)
	}
	if v.fields["bmc.password"].text == "" && v.defaults(v.passwdKey())["bmc.password"].text == "" {
		v.note(migrate.NotTaken, bmc.at, "bmcpassword",
			"no file has it, and Samara tries no default; add the output of tabdump passwd to the import")
	}
}

const addHostsFile = "add /etc/hosts of the management node to the import"

// defaults returns the fields of a profile that the import makes: one for the site, and one for each row of passwd.
func (e *editor) defaults(name string) map[string]value {
	v := &view{editor: e, fields: map[string]value{}}
	if row := e.site.passwords[name]; row != nil {
		v.set("bmc.user", e.take(row, "username"))
		v.set("bmc.password", e.take(row, "password"))
	} else if name == "site" {
		v.set("tags.localtime", e.take(e.site.settings, "timezone"))
		servers := e.take(e.site.settings, "ntpservers")
		names := e.servers(servers, "ntpservers", e.master)
		v.set("tags.ntp_servers", value{strings.Join(names, ","), servers.at})
		for _, name := range names {
			e.noteIfMaster(servers.at, "ntpservers", e.resolve(name), e.master)
		}
	}
	return v.fields
}

// noteSite notes what the import leaves out of the table site, and of the images.
func (e *editor) noteSite() {
	if forwarders := e.take(e.site.settings, "forwarders"); forwarders.text != "" {
		cluster, _ := e.State.Cluster()
		want := slices.DeleteFunc(splitList(forwarders.text), func(text string) bool {
			server, err := fleet.ParseDNSServer(text)
			if err != nil {
				e.Reject(forwarders.at, fleet.Ref{}, "forwarders", err)
			}
			isServer := func(c fleet.Controller) bool { return c.Address == server.Addr() }
			return err != nil || slices.ContainsFunc(cluster.Controllers, isServer)
		})
		if want = want[:min(len(want), fleet.MaxDNSForward)]; len(want) > 0 && !slices.Equal(want, cluster.DNS.Forward) {
			e.Note(migrate.NotTaken, forwarders.at, fleet.Ref{}, "forwarders", "controllers use their own name servers; "+
				"for those of xCAT: samara cluster set --dns-forward "+phrase.ShellWord(strings.Join(want, ",")))
		}
	}
	e.noteRestAsOne(e.site.settings, "site", "settings of the management node")
	for key, row := range e.site.passwords {
		e.noteRestAsOne(row, "passwd "+key, "Samara has no such settings")
	}
	unused := nameList{}
	for name, o := range e.site.images {
		if _, ok := e.images[name]; ok {
			e.noteRestAsOne(o, "osimage "+name, "only the built image is imported, without")
		} else {
			unused.add(name, o.at)
		}
	}
	e.noteList(unused, "osimage", "no node boots them from the network")
}

// convertImage sets the image, and returns its definition, which is empty if there is none.
func (v *view) convertImage() *object {
	method := v.get("provmethod")
	name, dir := method.text, ""
	if name == "netboot" || name == "statelite" { // genimage's directory for os, arch and profile
		system, arch, profile := v.get("os").text, v.get("arch").text, v.get("profile").text
		name = strings.Join([]string{system, arch, name, profile}, "-")
		dir = filepath.Join(cmp.Or(v.site.settings.attrs["installdir"].text, "/install"), "netboot", system, arch, profile)
		if system == "" || arch == "" || profile == "" {
			v.note(migrate.NotTaken, method.at, "provmethod", "without os, arch and profile it names no image")
			name = ""
		}
	}
	image := cmp.Or(v.site.images[name], &object{})
	if name == "" {
		return image
	}
	kind := v.take(image, "provmethod").text
	if kind == "" && (name == "install" || name == "sysclone" || strings.Contains(name, "-install-")) {
		kind = "install"
	}
	switch {
	case kind == "install" || kind == "sysclone":
		v.set(migrate.LocalBoot, value{"true", method.at})
		return &object{}
	case kind == "statelite" || method.text == "statelite":
		v.note(migrate.Unsupported, method.at, "provmethod", "statelite becomes stateless: no file outlasts a reboot")
	}
	if _, ok := v.images[name]; !ok {
		v.addImage(name, cmp.Or(v.take(image, "rootimgdir").text, dir), cmp.Or(image.at, method.at))
	}
	v.set("image", value{v.images[name].Name, method.at})
	v.set("kernel_version", v.take(image, "kernelver"))
	return image
}

// addImage adds an image that genimage has built below a directory, which this machine may not have.
func (e *editor) addImage(name, dir string, at migrate.Position) {
	names := newNamer(func(name string) error { return fleet.CheckName(fleet.ObjectImage, name) })
	for _, other := range e.images {
		names.reserve(other.Name)
	}
	for other := range e.site.images {
		names.reserve(other)
	}
	image := migrate.Image{Name: names.choose(name, name)}
	root := filepath.Join(dir, "rootimg")
	if info, err := os.Stat(root); err == nil && info.IsDir() && filepath.IsAbs(dir) {
		image.Path, image.Excludes = root, e.excludesOf(cmp.Or(e.site.images[name], &object{}), root)
	}
	if e.images[name] = image; image.Name != name {
		e.Note(migrate.Changed, at, fleet.Ref{}, "", fmt.Sprintf("image %q is renamed to %s", name, image.Name))
	}
}

// convertKernelArgs sets the arguments in the order of nodeset: the console's, the node's, and the image's.
func (v *view) convertKernelArgs(image *object) {
	var args []string
	port, speed, flow := v.get("serialport"), v.get("serialspeed"), v.get("serialflow")
	if port.text != "" && speed.text != "" {
		console := "console=ttyS" + port.text + "," + speed.text
		if slices.Contains([]string{"hard", "tcs", "ctsrts"}, flow.text) {
			console += "n8r"
		}
		args = append(args, "console=tty0", console)
	} else if port.text+speed.text != "" {
		v.note(migrate.NotTaken, cmp.Or(port.at, speed.at), "serialport", "a console takes both serialport and serialspeed")
	}
	own, ofImage := v.get("addkcmdline"), v.take(image, "addkcmdline")
	for _, list := range []value{own, ofImage} {
		for _, arg := range fleet.SplitList(list.text) {
			switch {
			case strings.HasPrefix(arg, "R::"):
				v.note(migrate.NotTaken, list.at, "addkcmdline", "arguments with R::, which are for a system on a disk")
			case strings.Contains(arg, "#NODEATTRIB:") || strings.Contains(arg, "#TABLE:"):
				v.note(migrate.NotTaken, list.at, "addkcmdline", "arguments that read a table")
			default:
				args = append(args, arg)
			}
		}
	}
	v.set("kernel_args", value{strings.Join(args, " "), cmp.Or(own.at, ofImage.at, port.at)})
}
