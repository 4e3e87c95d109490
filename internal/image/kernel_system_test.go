//go:build system

package image

import (
	"archive/tar"
	"bytes"
	"strings"
	"testing"
)

// modulesOf are the least modules of a kernel whose import has no warning or note.
func modulesOf(release string) tarFile {
	const modules = "fs/squashfs.ko:\nfs/overlay.ko:\nblock/loop.ko:\nmd/dm-crypt.ko:\n"
	return tarFile{name: "usr/lib/modules/" + release + "/modules.dep", text: modules}
}

// withKernels returns the files of an image that has these kernels in /boot, with their modules.
func withKernels(releases ...string) []tarFile {
	files := without(bootable(), testRelease)
	for _, r := range releases {
		files = append(files, tarFile{name: "boot/vmlinuz-" + r, text: string(bzImage(r))}, modulesOf(r))
	}
	return files
}

func TestKernelsOfAnImage(t *testing.T) {
	debian := tarFile{name: "var/lib/dpkg/status", text: "Package: dpkg\n"}
	kernel := func(name, release string) tarFile { return tarFile{name: name, text: string(bzImage(release))} }
	link := func(name, to string) tarFile { return tarFile{name: name, flag: tar.TypeSymlink, link: to} }
	elf := func(release string) tarFile {
		return tarFile{name: "boot/vmlinux-" + release, text: "\x7fELF" + noise(1<<20)}
	}
	const el8, el9, arch = "5.14.0-70.el8.x86_64", "5.14.0-570.12.1.el9_6.x86_64", "6.12.5-arch1-1"
	arm := make([]byte, 128)
	copy(arm[56:], "ARM\x64")
	for name, c := range map[string]struct {
		files []tarFile
		want  string // the releases in order
		warns []string
	}{
		"numbers, not letters":        {withKernels("6.9.1", "6.10.0"), "6.10.0 6.9.1", nil},
		"a release candidate is old":  {withKernels("6.12.0", "6.12.0-rc5", "6.11.0"), "6.12.0 6.12.0-rc5 6.11.0", nil},
		"Fedora's candidates":         {withKernels("6.12.0-0.rc5.44.fc42.x86_64", "6.12.0-1.fc42.x86_64"), "6.12.0-1.fc42.x86_64 6.12.0-0.rc5.44.fc42.x86_64", nil},
		"SUSE":                        {withKernels("6.4.0-150600.23.7-default", "6.4.0-150600.23.17-default"), "6.4.0-150600.23.17-default 6.4.0-150600.23.7-default", nil},
		"dpkg orders ABI numbers":     {append(withKernels("6.1.0-9-amd64", "6.1.0-40-amd64"), debian), "6.1.0-40-amd64 6.1.0-9-amd64", nil},
		"dpkg orders candidates":      {append(withKernels("6.12-rc5-amd64", "6.12-amd64", "6.12.1-amd64"), debian), "6.12.1-amd64 6.12-amd64 6.12-rc5-amd64", nil},
		"Ubuntu's flavours":           {append(withKernels("6.8.0-9-generic", "6.8.0-40-generic", "6.8.0-41-lowlatency"), debian), "6.8.0-40-generic 6.8.0-9-generic 6.8.0-41-lowlatency", nil},
		"Ubuntu for some machines":    {append(withKernels("6.8.0-31-generic", "6.8.0-1015-nvidia", "6.8.0-1020-oem"), debian), "6.8.0-31-generic 6.8.0-1020-oem 6.8.0-1015-nvidia", nil},
		"Debian's cloud and rt":       {append(withKernels("6.1.0-40-amd64", "6.1.0-41-cloud-amd64", "6.1.0-41-rt-amd64"), debian), "6.1.0-40-amd64 6.1.0-41-rt-amd64 6.1.0-41-cloud-amd64", nil},
		"debug comes last":            {withKernels(el9+"+debug", el9, el9+"+rt-debug", el9+"+rt"), el9 + " " + el9 + "+rt " + el9 + "+debug " + el9 + "+rt-debug", nil},
		"only a variant":              {withKernels(el9 + "+rt"), el9 + "+rt", nil},
		"for crash dumps beside it":   {append(withKernels(el9), elf(el9)), el9, nil},
		"a rescue kernel":             {append(withKernels(el9, el8), kernel("boot/vmlinuz-0-rescue-0123abcd", el8)), el9 + " " + el8, nil},
		"of a rescue kernel":          {append(withKernels(el9), kernel("boot/vmlinuz-0-rescue-0123abcd", "5.14.0-1.el9.x86_64")), el9, nil},
		"only the rescue kernel":      {append(without(withKernels(el9), "vmlinuz"), kernel("boot/vmlinuz-0-rescue-0123abcd", el9)), el9, nil},
		"a dangling link":             {append(withKernels(el9), link("boot/vmlinuz", "vmlinuz-7.0"), link("boot/vmlinuz-7.0", "/nowhere"), modulesOf("7.0")), el9, nil},
		"beside its modules":          {append(without(withKernels(el9), "boot/"), kernel("usr/lib/modules/"+el9+"/vmlinuz", el9)), el9, nil},
		"a broken one in /boot":       {append(without(withKernels(el9), "boot/"), tarFile{name: "boot/vmlinuz-" + el9, text: ""}, kernel("usr/lib/modules/"+el9+"/vmlinuz", el9)), el9, nil},
		"Arch":                        {append(without(withKernels(arch), "boot/"), kernel("boot/vmlinuz-linux", arch)), arch, nil},
		"made by hand":                {append(without(withKernels("6.12.0"), "boot/"), kernel("boot/bzImage", "6.12.0")), "6.12.0", nil},
		"boot is a link":              {append(without(withKernels(el9), "boot/"), link("boot", "usr/share/boot"), kernel("usr/share/boot/vmlinuz-"+el9, el9)), el9, nil},
		"arm64":                       {append(without(withKernels("6.1"), "boot/"), tarFile{name: "boot/Image-6.1", text: string(arm)}, link("boot/Image", "Image-6.1")), "6.1", nil},
		"the newest has no modules":   {append(withKernels("6.1"), kernel("boot/vmlinuz-7.0", "7.0")), "6.1", []string{"the kernel 7.0 has no /lib/modules/7.0/modules.dep"}},
		"the newest lacks drivers":    {append(withKernels("6.1"), kernel("boot/vmlinuz-7.0", "7.0"), tarFile{name: "usr/lib/modules/7.0/modules.dep", text: "fs/squashfs.ko:\n"}), "6.1", []string{"the kernel 7.0 has no overlay driver"}},
		"the newest is no kernel":     {append(withKernels("6.1"), tarFile{name: "boot/vmlinuz-7.0", text: "?"}, modulesOf("7.0")), "6.1", []string{"kernel /boot/vmlinuz-7.0: it is no Linux kernel"}},
		"one of another architecture": {append(withKernels("6.1"), tarFile{name: "boot/Image-6.0", text: string(arm)}, modulesOf("6.0")), "6.1", []string{"the kernel 6.0 is for arm64"}},
		"rpm orders updates": {
			withKernels("4.18.0-553.5.1.el8_10.x86_64", "4.18.0-553.el8_10.x86_64"),
			"4.18.0-553.5.1.el8_10.x86_64 4.18.0-553.el8_10.x86_64", []string{"compressed with gzip"},
		},
		"real-time of RHEL 8": {
			withKernels("4.18.0-553.rt7.342.el8_10.x86_64", "4.18.0-552.el8_10.x86_64"),
			"4.18.0-552.el8_10.x86_64 4.18.0-553.rt7.342.el8_10.x86_64", []string{"compressed with gzip"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			store := openStore(t)
			r, err := Import(t.Context(), store, bytes.NewReader(ordered(t, c.files)), Options{})
			must(t, err)
			var got []string
			for _, k := range r.Kernels {
				got = append(got, k.Name)
				if want := specialWords(k.Name) > 0; k.Variant != want || !store.Has(k.Kernel.Digest) {
					t.Errorf("got %+v, want variant %t and its file in the store", k, want)
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			wantWarnings(t, append(r.Warnings, r.Notes...), c.warns...)
		})
	}
}

func TestImportNotesAKernelWithoutDMCrypt(t *testing.T) {
	builtin := tarFile{name: "./usr/lib/modules/" + testRelease + "/modules.builtin", text: "loop.ko\n"}
	r := importTar(t, openStore(t), ordered(t, append(without(bootable(), "modules.builtin"), builtin)), Options{})
	if notes := strings.Join(r.Notes, "\n"); !strings.Contains(notes, testRelease+" has no dm-crypt") {
		t.Errorf("got the notes %q, want one about dm-crypt", notes)
	}
}
