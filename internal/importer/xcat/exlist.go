package xcat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

// excludesOf returns what packimage leaves out of the image in a directory, or nil. The files of the attribute exlist
// have patterns for find -path. Those that begin with + keep what others exclude.
func (e *editor) excludesOf(image *object, root string) *migrate.Excludes {
	list := e.take(image, "exlist")
	if list.text == "" {
		return nil
	}
	var text string
	for _, file := range splitList(list.text) {
		lines, err := readExlist(file, filepath.Dir(file), maxIncludes)
		if text += lines + "\n"; err != nil {
			e.Note(migrate.NotTaken, list.at, fleet.Ref{}, "osimage "+image.name+": exlist",
				fmt.Sprintf("%v; copy that file to this machine, or the image keeps the files that it excludes", err))
		}
	}
	var excluded, kept []string
	for line := range strings.SplitSeq(exlistComment.ReplaceAllString(text, ""), "\n") {
		if pattern, isKept := strings.CutPrefix(line, "+"); isKept {
			kept = append(kept, pathExpression(pattern))
		} else {
			excluded = append(excluded, pathExpression(strings.TrimPrefix(line, "-")))
		}
	}
	if zone := e.site.settings.attrs["timezone"].text; zone != "" { // which packimage keeps too
		zone = "/usr/share/zoneinfo/" + zone
		target, _ := rootpath.Follow(zone, func(at string) (string, error) { // after a loop, only the link is kept
			target, _ := os.Readlink(filepath.Join(root, at)) // most are no links
			return target, nil
		})
		kept = append(kept, regexp.QuoteMeta("."+zone), regexp.QuoteMeta("."+target))
	}
	excludes, errExcluded := regexp.Compile(`(?s)^(` + strings.Join(excluded, "|") + `)$`)
	keeps, errKept := regexp.Compile(`(?s)^(` + strings.Join(kept, "|") + `)$`)
	if errors.Join(errExcluded, errKept) != nil {
		e.Note(migrate.NotTaken, list.at, fleet.Ref{}, "osimage "+image.name+": exlist",
			"a pattern has a wrong set of characters in brackets, so the image keeps all files")
		return nil
	}
	return &migrate.Excludes{File: list.text, Match: func(name string, _ bool) bool {
		return excludes.MatchString("./"+name) && !keeps.MatchString("./"+name)
	}}
}

// maxIncludes bounds how deep the files of an exlist include each other.
const maxIncludes = 8

var (
	exlistInclude = regexp.MustCompile(`#INCLUDE:([^#^\n]+)#`)
	exlistComment = regexp.MustCompile(`[ \t]*#.*`)
	globPart      = regexp.MustCompile(`\\.|\[!?\]?(\[:\w+:\]|[^\]])+\]|.`)
)

// readExlist returns a file with the files that it includes, whose relative names are below dir.
func readExlist(name, dir string, depth int) (string, error) {
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	}
	if depth == 0 {
		return "", fmt.Errorf("%s includes itself", name)
	}
	text, err := textfile.Load(name, 1<<20)
	return exlistInclude.ReplaceAllStringFunc(text.Content, func(include string) (lines string) {
		if err == nil {
			lines, err = readExlist(exlistInclude.FindStringSubmatch(include)[1], dir, depth-1)
		}
		return lines
	}), err
}

// pathExpression returns the regular expression for a pattern of find -path, in which wildcards also match slashes.
func pathExpression(pattern string) string {
	return globPart.ReplaceAllStringFunc(pattern, func(part string) string {
		switch {
		case part == "*":
			return ".*"
		case part == "?":
			return "."
		case part[0] == '[' && len(part) > 1:
			return strings.Replace(part, "[!", "[^", 1)
		}
		return regexp.QuoteMeta(strings.TrimPrefix(part, `\`))
	})
}
