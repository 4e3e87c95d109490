package warewulf

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// No file of the site is passed over: what the import neither uses nor has a finding about is reported as unused.

// use records that the import takes over a file or directory of the server, or knows that nodes do not depend on it.
// It returns where that is on this machine.
func (s *Site) use(name string) string {
	file := s.root.path(name)
	s.used = append(s.used, file)
	return file
}

// useGenerated records what Warewulf builds of other files, and its examples.
func (s *Site) useGenerated() {
	for _, dir := range s.provisionDirs() {
		for _, name := range []string{"container", "images", "provision"} {
			s.use(path.Join(dir, name))
		}
	}
	if dir := s.server.Paths["wwprovisiondir"].text; dir != "" {
		s.use(dir + "/overlays")
	}
	s.use(s.confDir + "/examples")
}

// Unused returns a finding for each directory of Warewulf with files that the import does not use. known are further
// files on this machine that it uses or reports.
func (s *Site) Unused(known []string) (findings []migrate.Finding) {
	var dirs []string
	for _, dir := range append(s.dataDirs("", ""), s.overlayDir(), s.packagedDir(), s.chrootDir()) {
		if dir != "" {
			dirs = orderedset.Add(dirs, s.root.path(dir))
		}
	}
	if dir := s.packagedDir(); dir != "" {
		dirs = orderedset.Add(dirs, s.root.path(path.Dir(dir)))
	}
	for _, image := range s.Images {
		if image.Path != "" {
			dirs = append(dirs, ImageFile(image, "/etc/warewulf"), // and the scripts that wwinit runs:
				ImageFile(image, "/warewulf/init.d"), ImageFile(image, "/warewulf/wwinit.d"))
		}
	}
	known = slices.Concat(known, s.used)
	isKnown, hasKnown := map[string]bool{}, map[string]bool{}
	for _, file := range known {
		isKnown[file] = true
	}
	for _, file := range slices.Concat(known, dirs) {
		for ; !hasKnown[file]; file = filepath.Dir(file) {
			hasKnown[file] = true
		}
	}
	for i := 0; i < len(dirs); i++ {
		var unused []string
		for _, name := range rootDir(dirs[i]).list("/") {
			file := s.root.path(strings.TrimPrefix(filepath.Join(dirs[i], name), string(s.root)))
			switch entries, err := os.ReadDir(file); {
			case isKnown[file], err == nil && len(entries) == 0:
			case hasKnown[file]:
				dirs = orderedset.Add(dirs, file)
			default:
				unused = append(unused, name)
			}
		}
		if len(unused) > 0 {
			findings = append(findings, migrate.Finding{Outcome: migrate.NotTaken, File: dirs[i],
				Text: "the import does not use " + phrase.List(unused, maxUnused)})
		}
	}
	return findings
}

// maxUnused bounds the names in one finding.
const maxUnused = 50
