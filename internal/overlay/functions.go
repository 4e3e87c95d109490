package overlay

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/Masterminds/sprig/v3"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// functionsIn returns the functions whose names occur in a template, and those with a leading underscore, whose calls
// are added after parsing. To register all of them would take longer than to parse most templates.
func (c *renderContext) functionsIn(content string) template.FuncMap {
	all := c.functions()
	maps.DeleteFunc(all, func(name string, _ any) bool { return name[0] != '_' && !strings.Contains(content, name) })
	return all
}

// functions returns what templates can call: the functions of Sprig and of Warewulf, and our own.
func (c *renderContext) functions() template.FuncMap {
	all := sprig.TxtFuncMap()
	for _, name := range unavailable {
		all[name] = func(...any) (string, error) {
			return "", fmt.Errorf("it gives another result at each call, or reads what belongs to a controller; store the result, and use Include: samara secret set PATH")
		}
	}
	maps.Copy(all, template.FuncMap{
		checkFunction: c.check,
		valueFunction: c.value,

		// Of Warewulf.
		"Include":      c.include,
		"IncludeFrom":  c.includeFrom,
		"IncludeBlock": c.includeBlock,
		"ImportLink": func(name string) (string, error) {
			target, err := c.readLink(name)
			return markStart + markLink + target + markEnd, err
		},
		"readlink":          c.readLink,
		"basename":          path.Base,
		"inc":               func(i int) int { return i + 1 },
		"dec":               func(i int) int { return i - 1 },
		"file":              func(name string) string { return markStart + markFile + name + markEnd },
		"softlink":          func(target string) string { return markStart + markLink + target + markEnd },
		"abort":             c.abort,
		"nobackup":          func() string { return "" }, // there are no backup files
		"UniqueField":       uniqueField,
		"SystemdEscape":     systemdEscape,
		"SystemdEscapePath": func(s string) string { return mounttable.EscapePath(path.Clean("/" + s)) },
		"IgnitionJson":      c.ignitionJSON,

		// Ours.
		"Secret":           c.secretBytes,
		"Warn":             func(text string) string { c.warn(text); return "" },
		"SSHHostKey":       c.sshHostKey,
		"SSHHostPublicKey": c.sshHostPublicKey,

		// Sprig's with a result that depends on the revision alone.
		"now":          func() time.Time { return c.now() },
		"keys":         sortedMapKeys,
		"values":       sortedMapValues,
		"randAlphaNum": func(n int) string { return c.random().text(n, lower+upper+digits) },
		"randAlpha":    func(n int) string { return c.random().text(n, lower+upper) },
		"randNumeric":  func(n int) string { return c.random().text(n, digits) },
		"randAscii":    func(n int) string { return c.random().text(n, printable) },
		"randInt":      func(min, max int) int { return min + c.random().IntN(max-min) },
		"uuidv4":       func() string { return c.random().uuid() },
		"shuffle":      func(s string) string { return c.random().shuffled(s) },

		// Sprig's, without compiling the expression for each node.
		"regexMatch": newRegexMatch(),

		// Sprig's with bounds, so that an error names the line.
		"repeat":    repeat,
		"until":     func(n int) ([]int, error) { return steps(0, n, 1) },
		"untilStep": steps,
	})
	if c.release.isOld() {
		c.useOldFunctions(all)
	}
	return all
}

// newRegexMatch returns Sprig's regexMatch, which remembers the last expression. An invalid one matches nothing.
func newRegexMatch() func(expression, text string) bool {
	var last *regexp.Regexp
	return func(expression, text string) bool {
		if last == nil || last.String() != expression {
			last, _ = regexp.Compile(expression)
		}
		return last != nil && last.MatchString(text)
	}
}

// unavailable are the functions of Sprig that read a controller's environment, or whose results are random by nature.
var unavailable = []string{"env", "expandenv", "getHostByName", "ago", "randBytes", "genPrivateKey", "genCA", "genCAWithKey", "genSelfSignedCert",
	"genSelfSignedCertWithKey", "genSignedCert", "genSignedCertWithKey", "buildCustomCert", "bcrypt", "htpasswd", "encryptAES"}

// include returns a secret file without the newline at its end, or "" if there is none: Warewulf's templates rely on that.
func (c *renderContext) include(name string) string {
	return strings.TrimSuffix(c.included(name), "\n")
}

// included returns a secret file, or "" if there is none. A template of the site then gets a warning.
func (c *renderContext) included(name string) string {
	content, ok := c.secret(secretPath(name))
	if !ok && !c.shipped {
		c.warn(path.Base(c.source) + " includes nothing: " + c.noSecret(secretPath(name)))
	}
	return string(content)
}

// secretBytes returns a secret file byte for byte. It is wrong if the file is missing or empty.
func (c *renderContext) secretBytes(name string) string {
	content, ok := c.secret(secretPath(name))
	switch {
	case !ok:
		c.addNote(note{c.noSecret(secretPath(name)), Waiting})
	case len(content) == 0:
		c.refuse("the secret file " + secretPath(name) + " is empty")
	}
	return string(content)
}

// includeBlock returns the lines of a secret file before the one that has a word, and the word.
func (c *renderContext) includeBlock(name, word string) string {
	var b strings.Builder
	for line := range strings.Lines(c.included(name)) {
		if strings.Contains(line, word) {
			break
		}
		b.WriteString(strings.TrimSuffix(line, "\n") + "\n")
	}
	return b.String() + word
}

// includeFrom returns a file of an image, without the newline at its end: of the version that the node runs if it is the node's. It returns
// "" if there is no such image or file.
func (c *renderContext) includeFrom(image, name string) (string, error) {
	c.reads(inImageFiles)
	if c.release != samara {
		image = c.origin().images.current(image)
	}
	nothing := func(reason string) (string, error) {
		if !c.shipped && image != "" {
			c.warn(path.Base(c.source) + " includes nothing: " + reason)
		}
		return "", nil
	}
	noImage := func() (string, error) {
		var names []string
		for i := range c.site.State.Images() {
			names = append(names, i.Name)
		}
		return nothing(fmt.Sprintf("there is no image %q%s", image, phrase.Hint(image, names)))
	}
	ref, err := fleet.ParseImageRef(image)
	if err != nil || ref.IsZero() {
		return noImage()
	}
	if ref.Name == c.image.Name {
		ref = c.image
	} else {
		_, own, _ := c.site.State.ImageVersion(c.image)
		img, v, err := c.site.State.VersionFor(ref, own.Arch)
		if err != nil { // a file of an image for the other architecture will do
			img, v, err = c.site.State.ImageVersion(ref)
		}
		if err != nil {
			return noImage()
		}
		ref = fleet.ImageRef{Name: img.Name, Version: v.Number}
	}
	b, err := c.site.ImageFile(ref, path.Clean("/"+name))
	if errors.Is(err, fs.ErrNotExist) {
		return nothing(fmt.Sprintf("image %s has no file %s", ref.Name, name))
	}
	return strings.TrimSuffix(string(b), "\n"), err
}

func (c *renderContext) abort() (string, error) {
	c.aborted = true
	return "", errAbort
}

// uniqueField returns the lines of a text whose field with that index, counted from 0, has not appeared in a line before. Lines without
// the field stay.
func uniqueField(separator string, index int, text string) string {
	seen := map[string]bool{}
	var lines []string
	for line := range strings.SplitSeq(text, "\n") {
		fields := strings.Split(line, separator)
		if index < len(fields) && fields[index] != "" {
			if seen[fields[index]] {
				continue
			}
			seen[fields[index]] = true
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

// systemdEscape returns a name for systemd units, as systemd-escape(1) does.
func systemdEscape(s string) string {
	if s == "" {
		return ""
	}
	return mounttable.EscapePath("/" + s) // EscapePath drops only the first slash
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func sortedMapKeys(all ...map[string]any) []string {
	var keys []string
	for _, m := range all {
		keys = append(keys, sortedKeys(m)...)
	}
	return keys
}

func sortedMapValues(m map[string]any) []any {
	var values []any
	for _, key := range sortedKeys(m) {
		values = append(values, m[key])
	}
	return values
}

const maxSteps = 1 << 20

func steps(from, to, step int) ([]int, error) {
	if step == 0 || (to-from)/step > maxSteps {
		return nil, fmt.Errorf("a list from %d to %d in steps of %d has more than %d numbers", from, to, step, maxSteps)
	}
	var all []int
	for i := from; step > 0 && i < to || step < 0 && i > to; i += step {
		all = append(all, i)
	}
	return all, nil
}

func repeat(n int, s string) (string, error) {
	if n < 0 || len(s) > 0 && n > maxOutput/len(s) {
		return "", fmt.Errorf("%d times %d characters are more than %d MiB", n, len(s), maxOutput>>20)
	}
	return strings.Repeat(s, n), nil
}

// A random gives the same numbers whenever the same version of a template is rendered for the same node.
type random struct{ *rand.Rand }

const (
	lower     = "abcdefghijklmnopqrstuvwxyz"
	upper     = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	digits    = "0123456789"
	printable = lower + upper + digits + "!#$%&()*+,-./:;<=>?@[]^_{|}~"
)

func newRandom(overlay string, f fleet.OverlayFile, node string) *random {
	seed := sha256.Sum256(bytes.Join([][]byte{[]byte(overlay), []byte(f.Path), f.Digest[:], []byte(node)}, []byte{0}))
	return &random{rand.New(rand.NewPCG(binary.BigEndian.Uint64(seed[:]), binary.BigEndian.Uint64(seed[8:])))}
}

func (r *random) text(n int, of string) string {
	b := make([]byte, max(0, min(n, 1<<16)))
	for i := range b {
		b[i] = of[r.IntN(len(of))]
	}
	return string(b)
}

func (r *random) uuid() string {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], r.Uint64())
	binary.BigEndian.PutUint64(b[8:], r.Uint64())
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80 // RFC 9562, 5.4
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

func (r *random) shuffled(s string) string {
	runes := []rune(s)
	r.Shuffle(len(runes), func(i, j int) { runes[i], runes[j] = runes[j], runes[i] })
	return string(runes)
}
