package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// A wwctlHint is the advice for commands or flags of Warewulf's wwctl that Samara does not have. They still fail.
type wwctlHint struct {
	commands string // separated by commas; "" for all
	flags    string // separated by spaces; "" if the commands themselves are missing, or take other arguments
	advice   string
}

// Commands of wwctl that have the same flags.
const (
	wwctlSetters = "node add, node set, node unset, profile add, profile set, profile unset"
	wwctlBMCs    = "power on, power off, power soft, power cycle, power reset, power status, node sensors"
)

const syncuserAdvice = "an image keeps its ids; the overlay syncuser adds the head node's users, and warns of ids " +
	"that differ, once you run samara secret set /etc/passwd, and the same for /etc/group"

// chrootAdvice is for CHROOT=$(wwctl image show IMAGE). That command must not fail here: with an empty $CHROOT, a
// script would edit the head node's own files.
const chrootAdvice = "an image has no directory to use as $CHROOT; give the edits to image exec in one --script"

// wwctlHints returns the hints for Warewulf 4.5 to 4.7. The first one that matches counts.
func wwctlHints() []wwctlHint {
	return []wwctlHint{
		{"configure hostfile", "", "add the nodes to /etc/hosts with samara hosts --write"},
		{"configure ssh", "", "nodes get their host keys from the controllers; " +
			"add a key for root with samara cluster set --ssh-key FILE"},
		{"configure nfs", "", "Samara exports no filesystems; list them in /etc/exports, and run exportfs -ra"},
		{"configure", "", "controllers serve DHCP and TFTP themselves; set up NFS yourself, " +
			"and add the nodes to /etc/hosts with samara hosts --write"},
		{"server", "", "the controller is the service samara, which systemctl starts and stops"},
		{"upgrade", "", "read the files of any release of Warewulf 4 with samara import warewulf DIR"},
		{"clean", "", "controllers remove unused files themselves; " +
			"delete old versions of images with samara image prune --keep N"},
		{"genconfig, cnf", "", "print the configuration with samara export"},
		{"kernel, image kernels, image kernel, container kernels", "", "kernels are part of their image; " +
			"list them with samara image show IMAGE"},
		{"image build, container build", "", "leave it out, since each version of an image is ready to boot"},
		{"image syncuser, container syncuser", "", syncuserAdvice},
		{"image rename, image mv, container rename", "", "run samara image copy IMAGE NAME, " +
			"give the nodes the copy, and delete the old image"},
		{"image pull", "", "the command is called import"},
		{"image chroot", "", "the command is called shell"},
		{"image remove, image del, overlay remove, overlay del", "", "the command is called delete"},
		{"image list", "", "show one image with samara image show IMAGE"},
		{"container, vnfs", "", "the command is called image"},
		{"nodes", "", "the command is called node"},
		{"vers", "", "the command is called version"},
		{"node status", "", "show the state of nodes with samara node list"},
		{"node export", "", "print all nodes and profiles with samara export"},
		{"node import", "", "load a YAML file with samara apply -f FILE"},
		{"overlay build", "", "leave it out, since controllers render files when nodes ask for them; " +
			"after you add a user, run samara secret set /etc/passwd, and the same for /etc/group"},
		{"overlay mkdir", "", "an overlay has the directories above its files, and chmod and chown work on them; " +
			"create an empty directory in the image"},
		{"overlay chown", "", "join owner and group with a colon, and prefer names, as in munge:munge, " +
			"since the image may have other ids"},
		{"overlay import, overlay cp", "", "name the file first, as in samara overlay import FILE OVERLAY PATH"},
		{"overlay new, overlay add", "", "the command is called create"},
		{"overlay list, overlay cat, overlay info, overlay variables, overlay vars", "",
			"list the files of an overlay with samara overlay show OVERLAY, and add a path to print one"},

		{"image import, image exec, image shell", "--syncuser", syncuserAdvice},
		{"image exec, image shell", "--build", "each call makes a version; " +
			"to make one version of several edits, give them to image exec in one --script"},
		{"image exec, image shell", "--node -n", "show the files of a node with samara overlay render NODE"},
		{"image import, image copy", "--build -b", "leave it out, since each version of an image is ready to boot"},
		{"image import", "--force -f --update -u", "leave it out, since each import adds a version"},
		{"image import", "--setdefault", "afterwards, run samara profile set default --image IMAGE"},
		{"image import", "--username --password --passwd", "log in to the registry first, as with podman login"},
		{"image import", "--nohttps", "trust the registry's certificate on this machine, " +
			"or use --plain-http if the registry has no TLS"},
		{"image import", "--arch", "use --platform, as in --platform linux/arm64"},
		{"image list", "--long -l --kernel -k --size -s --chroot -c --compressed",
			"leave it out, since the list has the size and the kernel of each version"},
		{"image show", "--all -a", "leave it out, since the command shows everything"},
		{"overlay import", "--parents -p --overwrite --noupdate -n --workers", "leave it out, " +
			"and name the file first, as in samara overlay import FILE OVERLAY PATH"},
		{"overlay edit", "--parents -p --mode", "leave it out, since missing directories are created; " +
			"chmod changes their mode"},
		{"overlay delete", "--force -f --parents -p", "leave it out; --yes skips the question"},
		{"overlay list", "--all -a --long -l --path -p", "list the files of an overlay with samara overlay show OVERLAY"},
		{"overlay show", "--render -r --quiet -q", "print a file of a node with samara overlay render NODE PATH"},
		{wwctlSetters, "--container -C", "use --image"},
		{wwctlSetters, "--wwinit", "use --system-overlays"},
		{wwctlSetters, "--runtime", "use --runtime-overlays"},
		{wwctlSetters, "--kerneloverride -K", "install the kernel in the image, and choose it with --kernel-version"},
		{wwctlSetters, "--discoverable -e", "leave it out, and then run samara node discover NODES"},
		{wwctlSetters, "--ipxe", "Samara writes boot scripts itself; use --kernel-arg for arguments, " +
			"or --local-boot for a node that boots its own disk"},
		{wwctlSetters, "--force -f", "leave it out, since an invalid change cannot be forced"},
		{"profile add", "--yes -y", "leave it out, since the command does not ask"},
		{"profile set", "--all -a", "name the profiles, with commas between them"},
		{"node set, profile set", "-D", "use --remove-interface"},
		{"node list, profile list", "--json -j --yaml -y", "use -o json or -o yaml"},
		{"node list, profile list", "--fullall -A", "use --all"},
		{"node edit, profile edit", "--noheader", "leave it out, since comments are ignored"},
		{"node sensors", "--full -F", "use --all"},
		{wwctlBMCs, "--fanout", "leave it out, since the controller limits its requests to BMCs"},
		{wwctlBMCs, "--show -s", "Samara runs no ipmitool; a command that switches power has --dry-run"},
		{"ssh", "--fanout -f --sleep -s", "limit the connections with --parallel"},
		{"ssh", "--dryrun -n", "show which nodes are selected with samara node list NODES"},
		{"ssh", "--rsh", "leave it out, since the ssh in PATH is used"},
		{"version", "--full -f", "leave it out, since the command shows everything"},
		{"", "--verbose -v --debug -d --loglevel", "leave it out; the controller's log is in journalctl -u samara"},
		{"", "--warewulfconf --emptyconf", "leave it out, since the controllers have the configuration"},
	}
}

// wwctlAdvice returns the advice for an unknown flag of cmd, or "". Without a flag, it returns that for an unknown
// subcommand of cmd, or for its wrong arguments.
func wwctlAdvice(cmd *cobra.Command, flag string) string {
	words := strings.Fields(cmd.CommandPath())[1:]
	if cmd.HasSubCommands() {
		words = append(words, cmd.Flags().Args()...)
	} else if strings.Contains(cmd.Use, "COMMAND") && cmd.Flags().NArg() > 1 {
		return "" // The flag is meant for the command that is to be run.
	}
	begins := func(command string) bool {
		prefix := strings.Fields(command)
		return len(prefix) <= len(words) && slices.Equal(prefix, words[:len(prefix)])
	}
	for _, h := range wwctlHints() {
		commands, flags := strings.Split(h.commands, ","), strings.Split(h.flags, " ")
		if slices.Contains(flags, flag) && slices.ContainsFunc(commands, begins) {
			return h.advice
		}
	}
	return ""
}
