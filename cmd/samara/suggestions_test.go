package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// tried finds the commands that scripts try, and that other tests take from the product's output by suggested.Command.
var tried = regexp.MustCompile(`(?m)^try (?:exec )?'(samara [^'"\n]+)|` +
	`(?:suggested|Command|try|fixes)\(.*?"(samara [^"\n]+)`)

// TestSuggestedCommandsAreTried requires a test that runs each command which a text of the product suggests. The command is cut off
// where prose goes on: "%s" and words in capitals stand for any word.
func TestSuggestedCommandsAreTried(t *testing.T) {
	var commands [][]string
	readFiles(t, "../..", func(name string, text []byte) {
		if strings.HasSuffix(name, ".txtar") || strings.HasSuffix(name, "_test.go") {
			for _, m := range tried.FindAllSubmatch(text, -1) {
				commands = append(commands, strings.Fields(string(m[1])+string(m[2])))
			}
		}
	})
	if len(commands) == 0 {
		t.Fatal("found no commands that tests try")
	}
	root := newRoot(hostEnvironment())
	files := token.NewFileSet()
	readFiles(t, "../..", func(name string, text []byte) {
		if strings.Contains(name, "/test/") || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return
		}
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if isHelp(n) {
				return false
			}
			literal, ok := n.(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				return true
			}
			text, _ := strconv.Unquote(literal.Value)
			for rest := text; ; {
				_, after, found := strings.Cut(rest, "samara ")
				if !found {
					return true
				}
				rest = after
				words := strings.Fields("samara " + after)
				if c, _, err := root.Find(strings.Fields(strings.Map(dropPunctuation, after))); err != nil || c == root || c.HasSubCommands() {
					continue // no command
				}
				was := false
				for _, c := range commands {
					was = was || suggests(words, c)
				}
				if !was {
					t.Errorf("%s: no test tries %q", files.Position(literal.Pos()), strings.Join(words, " "))
				}
			}
		})
	})
}

// suggests reports whether a text that begins with these words suggests a command: the words are the command and then prose, or, if
// the rest of the text is computed, its beginning.
func suggests(text, command []string) bool {
	const punctuation = ",;:.)?"
	for i, word := range text {
		plain := strings.TrimRight(word, punctuation)
		if i == len(command) {
			return !isPlaceholder(plain) && !strings.HasPrefix(word, "-") && word != "|"
		}
		if plain != command[i] && !isPlaceholder(plain) {
			return false
		}
		if plain != word {
			return i == len(command)-1
		}
	}
	return true
}

func dropPunctuation(r rune) rune {
	if strings.ContainsRune(",;:.)?", r) {
		return -1
	}
	return r
}

func isPlaceholder(word string) bool {
	return strings.HasPrefix(word, "%") || word == "{nodes}" || word == "{node}" ||
		word != "" && strings.ToUpper(word) == word && strings.ToLower(word) != word
}

// isHelp reports whether n is a help text, or the author of a change.
func isHelp(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.KeyValueExpr:
		key, ok := n.Key.(*ast.Ident)
		return ok && (key.Name == "Long" || key.Name == "Example" || key.Name == "Author")
	case *ast.AssignStmt:
		field, ok := n.Lhs[0].(*ast.SelectorExpr)
		return ok && (field.Sel.Name == "Long" || field.Sel.Name == "Example")
	case *ast.Field:
		return n.Tag != nil
	}
	return false
}

// readFiles calls do for each source file and script below dir.
func readFiles(t *testing.T, dir string, do func(name string, text []byte)) {
	t.Helper()
	err := filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, ".txtar") {
			return err
		}
		text, err := os.ReadFile(name)
		if err == nil {
			do(name, text)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
