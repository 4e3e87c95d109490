package kmod

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// A Directive is one line of a file in modprobe.d(5) or depmod.d(5).
type Directive struct {
	Command string // such as "options"
	Name    string // its first argument
	Rest    string // the other arguments
	File    string // absolute, in the image
}

// A Config is the directives of an image's modprobe.d, in the order in which modprobe reads them.
type Config []Directive

// configParents are the directories that may have a modprobe.d or a depmod.d. Of files with the same name, only
// the first is read.
var configParents = [...]string{"etc", "run", "usr/local/lib", "usr/lib", "lib"}

// IsConfigFile reports whether modprobe reads the file with that path.
func IsConfigFile(file string) bool {
	dir, name := path.Split(strings.TrimPrefix(file, "/"))
	parent, found := strings.CutSuffix(dir, "/modprobe.d/")
	return found && slices.Contains(configParents[:], parent) && isConfigName(name)
}

func isConfigName(name string) bool { return path.Ext(name) == ".conf" && name[0] != '.' }

// ReadConfig reads the modprobe.d of an image.
func ReadConfig(fsys fs.FS) (Config, error) { return readDirectives(fsys, "modprobe.d") }

// readDirectives reads all directories named dirName, with their files in the order of their names.
func readDirectives(fsys fs.FS, dirName string) ([]Directive, error) {
	files := map[string]string{} // by name; "" if it is masked
	for _, parent := range configParents {
		dir := path.Join(parent, dirName)
		if info, err := fs.Stat(fsys, dir); isMissing(err) || err == nil && !info.IsDir() {
			continue
		}
		entries, err := fs.ReadDir(fsys, dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if _, taken := files[e.Name()]; taken || !isConfigName(e.Name()) {
				continue
			}
			file := path.Join(dir, e.Name())
			target, _ := fs.ReadLink(fsys, file) // most are no links
			switch info, err := fs.Stat(fsys, file); {
			case strings.HasSuffix(target, "/dev/null"): // which an image need not have
				files[e.Name()] = ""
			case err == nil && info.Mode().IsRegular():
				files[e.Name()] = file
			}
		}
	}
	var all []Directive
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if files[name] == "" {
			continue
		}
		text, err := ReadFile(fsys, files[name])
		if err != nil {
			return nil, err
		}
		all = append(all, ParseConfig("/"+files[name], string(text))...)
	}
	return all, nil
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// escaped matches a backslash and the character that it protects.
var escaped = regexp.MustCompile(`(?s)\\(?:\n|(.))`)

// ParseConfig returns the directives of one file. Like modprobe, it ignores lines that it does not understand.
func ParseConfig(file, text string) Config {
	var c Config
	for line := range strings.Lines(escaped.ReplaceAllString(text, "$1")) {
		command, rest := cutWord(line)
		name, rest := cutWord(rest)
		if name != "" && command[0] != '#' {
			c = append(c, Directive{Command: command, Name: name, Rest: rest, File: file})
		}
	}
	return c
}

func cutWord(text string) (word, rest string) {
	word, rest, _ = strings.Cut(strings.TrimSpace(strings.ReplaceAll(text, "\t", " ")), " ")
	return word, strings.TrimSpace(rest)
}

// normalize replaces hyphens by underscores, except in the brackets of a pattern.
func normalize(name string) string {
	inBrackets := false
	return strings.Map(func(r rune) rune {
		inBrackets = r == '[' || inBrackets && r != ']'
		if r == '-' && !inBrackets {
			return '_'
		}
		return r
	}, name)
}

// matches reports whether a pattern matches a name. Hyphens and underscores are the same.
func matches(pattern, name string) bool {
	ok, err := path.Match(normalize(pattern), normalize(name))
	return ok && err == nil
}

// Options returns the options of a module, of all lines that have some.
func (c Config) Options(module string) string {
	var options []string
	for _, d := range c {
		if d.Command == "options" && normalize(d.Name) == module && d.Rest != "" {
			options = append(options, d.Rest)
		}
	}
	return strings.Join(options, " ")
}

// Blacklist returns the line that keeps a module from being loaded for a device. Other modules can still depend on it.
func (c Config) Blacklist(module string) (Directive, bool) {
	for _, d := range c {
		if d.Command == "blacklist" && normalize(d.Name) == module {
			return d, true
		}
	}
	return Directive{}, false
}

// first returns the first directive of a kind whose pattern matches a module. modprobe ignores later ones.
func (c Config) first(command, module string) (Directive, bool) {
	for _, d := range c {
		if d.Command == command && d.Rest != "" && matches(d.Name, module) {
			return d, true
		}
	}
	return Directive{}, false
}

// An Alias is another name of a module, most often a pattern for the modalias of its devices.
type Alias struct{ Pattern, Module string }

// Aliases returns the aliases of modprobe.d. If one of them matches a name, those of the modules themselves do not.
func (c Config) Aliases() []Alias {
	var aliases []Alias
	for _, d := range c {
		if module, _ := cutWord(d.Rest); d.Command == "alias" && module != "" {
			aliases = append(aliases, Alias{normalize(d.Name), normalize(module)})
		}
	}
	return aliases
}

var (
	inertCommand = regexp.MustCompile(`^(\S*/)?(true|false|:|exit|echo|logger)($|[ ;])`)
	loadCommand  = regexp.MustCompile(`modprobe|insmod`)
)

// Blocks reports whether the command of an install directive loads nothing, as /bin/false does.
func (d Directive) Blocks() bool {
	command, _, _ := strings.Cut(d.Rest, " #")
	return inertCommand.MatchString(command) && !loadCommand.MatchString(command)
}

// parseSoftdep adds the names of "pre: NAME... post: NAME..." to the lists.
func parseSoftdep(text string, pre, post *[]string) {
	var list *[]string
	for word := range strings.FieldsSeq(text) {
		switch {
		case word == "pre:":
			list = pre
		case word == "post:":
			list = post
		case list != nil:
			*list = append(*list, word)
		}
	}
}
