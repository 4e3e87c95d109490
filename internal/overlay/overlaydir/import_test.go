package overlaydir

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// parseFiles reads files such as "/etc/ 0755 1000:1000, /etc/motd -, /mnt/ 0755 implicit". "-" is no mode.
func parseFiles(t *testing.T, text string) (files []fleet.OverlayFile) {
	t.Helper()
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		words := strings.Fields(line)
		f := fleet.OverlayFile{Path: strings.TrimSuffix(words[0], "/")}
		if f.Path != words[0] {
			f.Type = fleet.TypeDirectory
		}
		for _, word := range words[1:] {
			switch {
			case word == "implicit":
				f.Implicit = true
			case word == "absent":
				f.Type = fleet.TypeAbsent
			case strings.Contains(word, ":"):
				f.Owner, f.Group, _ = strings.Cut(word, ":")
			case word != "-":
				must(t, f.Mode.UnmarshalText([]byte(word)))
			}
		}
		files = append(files, f)
	}
	return files
}

// stored returns an overlay as a controller stores files.
func stored(name string, files []File) fleet.Overlay {
	o := fleet.Overlay{Name: name}
	for _, f := range files {
		if len(f.Content) > 0 {
			f.Digest, f.Size = sha256.Sum256(f.Content), int64(len(f.Content))
		}
		o.Files = append(o.Files, f.OverlayFile)
	}
	slices.SortFunc(o.Files, func(a, b fleet.OverlayFile) int { return strings.Compare(a.Path, b.Path) })
	return o
}

func TestImportDecidesOnModesAndOwners(t *testing.T) {
	const etc = "/etc/ 0755, "
	for name, c := range map[string]struct {
		disk, present, want string
		options             Options
		says                string
	}{
		"parent directories are not stored": {
			disk: "/var/ 0755, /var/tmp/ 0755, /var/tmp/a/ 0755, /var/tmp/a/x 0644", want: "/var/tmp/a/x -",
		},
		"a user's checkout with umask 002": {
			disk: "/etc/ 2775 4321:4321, /etc/a/ 2775 4321:4321, /etc/a/x 0664 4321:4321, /etc/y 0775 4321:4321",
			want: "/etc/a/x -, /etc/y 0755", says: "belong to root: /etc/a/x, /etc/y",
		},
		"umask 077 hides no directory, and opens no file": {
			disk: "/etc/ 0700, /etc/a/ 0700, /etc/a/x 0600", want: "/etc/a/x 0600",
		},
		"umask 077 does not hide a file that nodes have": {
			disk: "/etc/ 0700, /etc/x 0600, /etc/y 0700", present: "/etc/x -, /etc/y -",
			want: "/etc/x -, /etc/y 0755", says: "still readable",
		},
		"a file with the default mode follows the disk": {
			disk: etc + "/etc/x 0600, /etc/y 0755", present: "/etc/x -, /etc/y -", want: "/etc/x 0600, /etc/y 0755",
		},
		"what was set stays": {
			disk: etc + "/etc/x 0644, /etc/y 0644, /etc/z 0600", present: "/etc/x 0400 a:b, /etc/y 0750, /etc/z 0640",
			want: "/etc/x 0400 a:b, /etc/y 0750, /etc/z 0640", says: "/etc/y (0750, not 0644)",
		},
		"a file becomes a template, and a template a file": {
			disk: etc + "/etc/x.ww 0644, /etc/y 0644", present: "/etc/x 0400 a:b, /etc/y.ww 0600",
			want: "/etc/x.ww 0400 a:b, /etc/y 0600",
		},
		"flags take what is on disk": {
			disk: etc + "/etc/x 0664 7:8", present: "/etc/x 0400 a:b", options: Options{Owners: true, Modes: true},
			want: "/etc/x 0664 7:8",
		},
		"a directory of Warewulf has its owner only where the image lacks it": {
			disk: "/etc/ 0755 7:8, /etc/a/ 0700 7:8, /etc/a/x 0400 7:8", options: Options{Owners: true, Modes: true},
			want: "/etc/a/ 0700 7:8 implicit, /etc/a/x 0400 7:8", says: "mode and owner: /etc, /etc/a (0700)",
		},
		"a user's setuid program does not run as root": {
			disk: etc + "/etc/x 4755 7:7, /etc/y 4755", want: "/etc/x 0755, /etc/y 4755", says: "setuid",
		},
		"a private directory is implicit": {
			disk: "/root/ 0700, /root/a/ 0700, /root/a/x 0644", want: "/root/a/ 0700 implicit, /root/a/x -",
			says: "/root/a (0700)",
		},
		"a private directory stays private": {
			disk: etc + "/etc/a/ 0755, /etc/a/x 0644", present: "/etc/a/ 0700 implicit, /etc/a/x -",
			want: "/etc/a/ 0700 implicit, /etc/a/x -",
		},
		"a directory that chmod or chown named stays": {
			disk:    etc + "/etc/x 0644, /opt/ 0755, /opt/x 0644",
			present: "/etc/ 0755 root:root, /etc/x -, /opt/ 0775 7:7, /opt/x -",
			want:    "/etc/ 0755 root:root, /etc/x -, /opt/ 0775 7:7, /opt/x -",
		},
		"an absent file stays absent": {
			disk: etc + "/etc/x 0644", present: "/etc/x.ww absent, /etc/y absent", want: "/etc/x -, /etc/y absent",
		},
		"the first release's import of a user's checkout is cured": {
			disk:    "/etc/ 0755, /etc/a/ 0755, /etc/a/x 0644, /etc/y 0644, /etc/z 0644",
			present: "/etc/ 0775 9:9, /etc/a/ 0775 9:9, /etc/a/x 0664 9:9, /etc/y 0400 a:b, /etc/z 0660 7:9",
			want:    "/etc/a/x 0644, /etc/y 0400 a:b, /etc/z 0660 7:", says: "an earlier import",
		},
		"the first release's import with umask 077 is cured": {
			disk: "/etc/ 0700, /etc/a/ 0700, /etc/a/x 0600", present: "/etc/ 0700, /etc/a/ 0700, /etc/a/x 0400",
			want: "/etc/a/x 0400",
		},
		"the first release's private directories and owners stay": {
			disk:    etc + "/etc/a/ 0755, /etc/a/x 0644",
			present: etc + "/etc/a/ 0700 7:7, /etc/a/x 0644 7:7",
			want:    "/etc/a/ 0700 7:7, /etc/a/x 0644 7:7", says: "samara overlay delete site PATH",
		},
	} {
		t.Run(name, func(t *testing.T) {
			tree := &Tree{}
			for _, f := range parseFiles(t, c.disk) {
				tree.entries = append(tree.entries, entry{File: File{OverlayFile: f}})
			}
			present := fleet.Overlay{Name: "site", Files: parseFiles(t, c.present)}
			for _, round := range []string{"first", "second"} {
				files, warnings := tree.Import(present, c.options)
				present = stored("site", KeepAbsent(present, files))
				if diff := cmp.Diff(parseFiles(t, c.want), present.Files); diff != "" {
					t.Fatalf("%s import: -want +got:\n%s", round, diff)
				}
				if got := strings.Join(warnings, "\n"); !strings.Contains(got, c.says) || strings.Contains(got, "%!") {
					t.Errorf("%s import: got warnings %q, want %q", round, got, c.says)
				}
				c.says = ""
			}
		})
	}
}

func TestImportKeepsAttributesButNotTheLabelOfTheCheckout(t *testing.T) {
	file := func(at string, xattrs map[string]string) fleet.OverlayFile {
		return fleet.OverlayFile{Path: at, Mode: 0o644, Xattrs: fleet.FormatXattrs(xattrs)}
	}
	tree := &Tree{label: "user_home_t", entries: []entry{
		{File: File{OverlayFile: file("/a", map[string]string{selinuxLabel: "user_home_t", "user.new": "1"})}},
		{File: File{OverlayFile: file("/b", map[string]string{selinuxLabel: "bin_t"})}},
	}}
	present := fleet.Overlay{Files: []fleet.OverlayFile{file("/a", map[string]string{selinuxLabel: "etc_t"})}}
	files, _ := tree.Import(present, Options{Modes: true})
	want := []fleet.OverlayFile{
		file("/a", map[string]string{selinuxLabel: "etc_t", "user.new": "1"}),
		file("/b", map[string]string{selinuxLabel: "bin_t"}),
	}
	if diff := cmp.Diff(want, stored("", files).Files); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// writeFiles writes files below dir, by name.
func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, []byte(text), 0o644))
	}
}

func TestImportLeavesOutVersionControl(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		".git/HEAD": "", ".gitignore": "", "opt/app/.git": "", "opt/app/x": "",
		"etc/skel/.gitignore": "", "mnt/scratch/.gitkeep": "",
	})
	tree, err := Scan(dir, Filter{})
	must(t, err)
	must(t, tree.Read())
	files, warnings := tree.Import(fleet.Overlay{Name: "site"}, Options{})
	var got []string
	for _, f := range files {
		got = append(got, fmt.Sprint(f.Path, " ", f.Implicit))
	}
	if want := []string{"/etc/skel/.gitignore false", "/mnt/scratch true", "/opt/app/x false"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if want := "left out: /.git, /.gitignore, "; !strings.Contains(strings.Join(warnings, "\n"), want) {
		t.Errorf("got warnings %q, want %q", warnings, want)
	}
}

func TestScriptWithCarriageReturnsIsStoredWithAWarning(t *testing.T) {
	const script = "#!/bin/sh\r\necho 100%\r\n"
	tree, err := ReadStream(strings.NewReader(script), "start", "/etc/start")
	must(t, err)
	files, warnings := tree.Import(fleet.Overlay{Name: "site"}, Options{})
	const want = "overlay site: /etc/start: stored with carriage returns, which shells and most programs on nodes " +
		`do not understand; to repair a file: tr -d '\r' <FILE >FILE.new`
	if string(files[0].Content) != script || !slices.Equal(warnings, []string{want}) {
		t.Errorf("got %q with the warnings %q, want %q", files[0].Content, warnings, want)
	}
	if _, warnings := tree.Import(stored("site", files), Options{}); len(warnings) > 0 {
		t.Errorf("the same content again: %q", warnings)
	}
}
