package phrase

import (
	"fmt"
	"strings"
)

// ShellWord returns s as one word for a POSIX shell, quoted if necessary. Administrators paste the commands that
// messages advise, so every value in such a command must pass through here, unless it is a validated name or number.
//
// The word is printable and on one line. Other characters need the quotes $'…', which a shell from before
// POSIX.1-2024, such as dash, takes for one word with another value.
func ShellWord(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-+@:,="
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	if Printable(s, '?') == s {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	word := []byte("$'")
	for _, b := range []byte(s) {
		if isASCII(rune(b)) && b != '\'' && b != '\\' {
			word = append(word, b)
		} else {
			word = fmt.Appendf(word, `\%03o`, b)
		}
	}
	return string(word) + "'"
}

// ShellPath is ShellWord for the name of a file, which a program must not take for a flag.
func ShellPath(name string) string {
	if strings.HasPrefix(name, "-") {
		name = "./" + name
	}
	return ShellWord(name)
}

// Command returns the line for a shell that runs samara with args.
func Command(args ...string) string {
	var line strings.Builder
	line.WriteString("samara")
	for _, arg := range args {
		line.WriteString(" " + ShellWord(arg))
	}
	return line.String()
}
