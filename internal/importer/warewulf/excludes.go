package warewulf

import (
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// excludesOf returns what Warewulf leaves out when it builds the image in a directory of the server, or nil. Each line
// of the image's file is a pattern of path.Match, which also excludes all that is below a directory.
func (s *Site) excludesOf(rootfs string) *migrate.Excludes {
	name := path.Join(rootfs, "etc/warewulf/excludes")
	if !s.root.has(name) {
		return nil
	}
	if s.release < 44 { // 4.3 reads the file into a variable that it does not use
		s.report.Add(migrate.NotTaken, s.root.path(name), 0, fleet.Ref{}, "", unread)
		return nil
	}
	var patterns []string
	for line := range strings.SplitSeq(s.root.readText(name), "\n") {
		if s.release == 44 { // in which a slash at the end matches nothing
			patterns = append(patterns, strings.TrimPrefix(strings.TrimLeft(line, "/"), "./"))
		} else {
			patterns = append(patterns, strings.Trim(line, "/"))
		}
	}
	return &migrate.Excludes{File: s.use(name), Match: func(name string, isDir bool) bool {
		parts := strings.Split(name, "/")
		if len(parts) == 1 && !isDir && s.release > 44 { // these releases do not match the files in / itself
			return false
		}
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			depth := min(len(parts), strings.Count(pattern, "/")+1)
			matches, _ := path.Match(pattern, strings.Join(parts[:depth], "/")) // Warewulf ignores the error too
			return matches
		})
	}}
}
