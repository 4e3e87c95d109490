package redact

// This file finds what may be secret in the site's shell commands.

import (
	"regexp"
	"strings"
)

const (
	// operators are the characters that separate the words of a shell command without a blank.
	operators = "<>|&;()`"

	// quoting matches a part of a word that is in quotes or follows a backslash.
	quoting = `(?s:'[^']*'|"(?:\\.|[^"\\])*"|\\.)`
)

var (
	// program matches the start of a command up to its first argument or redirection, unless that sets a variable.
	program = regexp.MustCompile(`^[^\s=` + operators + `]+([\s` + operators + `]|$)`)

	shellWord      = regexp.MustCompile(`(?:` + quoting + `|[^\s` + operators + `])+`)
	quotedPart     = regexp.MustCompile(quoting)
	escapeInQuotes = regexp.MustCompile("\\\\([$`\"\\\\])")
)

// addCommand adds a shell command, of which only the program may be shown.
func (f *finder) addCommand(command string) {
	if _, added := f.commands[command]; added || command == "" {
		return
	}
	shown := len(program.FindString(command))
	f.addArguments(command[shown:])
	for field := range strings.FieldsSeq(command[shown:]) { // in comments and here-documents, quotes mean nothing
		f.addIfRandom(strings.Trim(field, `'"`))
	}
	for _, form := range quotations(command) {
		f.commands[form] = shown
	}
}

// addArguments adds the words of a command that look like passwords, as its programs get them.
func (f *finder) addArguments(command string) {
	for _, written := range shellWord.FindAllString(command, -1) {
		word := quotedPart.ReplaceAllStringFunc(written, unquote)
		_, value, _ := strings.Cut(word, "=")
		_, password, _ := strings.Cut(word, ":")
		for _, text := range []string{word, value, password} {
			f.addIfRandom(text)
		}
		f.addRandomWords(word)
		if word != written { // it may be a command itself, as after sh -c
			f.addArguments(word)
		}
	}
}

// unquote returns what the shell makes of a match of quoting.
func unquote(part string) string {
	switch part[0] {
	case '\\':
		return part[1:]
	case '"':
		return escapeInQuotes.ReplaceAllString(part[1:len(part)-1], "$1")
	}
	return part[1 : len(part)-1]
}
