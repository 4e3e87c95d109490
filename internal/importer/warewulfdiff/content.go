package warewulfdiff

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/textdiff"
	"github.com/samara-hpc/samara/internal/overlay"
)

// contents compares the contents of files, and keeps secrets out of what it returns.
type contents struct {
	site    *overlay.Site
	secrets []string            // passwords of BMCs, and the lines of secret files
	own     []string            // lines of the secrets of the node that is compared
	last    map[string]compared // by path; most files are the same for all nodes

	lastLost map[string]compared // the same for lost
}

type compared struct {
	was, is fleet.Digest
	hidden  bool
	groupKey
}

// minSecretLine is the length below which a line of a secret file, such as "}", says nothing about where it is from.
const minSecretLine = 8

func newContents(site *overlay.Site) *contents {
	c := &contents{site: site, last: map[string]compared{}, lastLost: map[string]compared{}}
	for n := range site.State.ResolveAll() {
		if len(n.BMC.Password) > 0 {
			c.secrets = append(c.secrets, string(n.BMC.Password))
		}
	}
	c.secrets = append(c.secrets, secretLines(site.Secrets)...)
	slices.Sort(c.secrets)
	c.secrets = slices.Compact(c.secrets)
	return c
}

func secretLines(secrets map[string][]byte) (lines []string) {
	for _, secret := range secrets {
		for line := range strings.Lines(string(secret)) {
			if line = strings.TrimSpace(line); len(line) >= minSecretLine {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// setNode sets the node whose files are compared next.
func (c *contents) setNode(name string) error {
	if len(c.site.OwnPaths) == 0 {
		return nil
	}
	own, err := c.site.OwnSecrets(name, 0)
	c.own = secretLines(own)
	return err
}

// compare returns the difference of two files whose digests differ. words are those of the node.
func (c *contents) compare(was, is fleet.NodeFile, words *strings.Replacer) groupKey {
	const othersRead = 0o004
	hidden := is.Secret || was.Mode&is.Mode&othersRead == 0
	if last, ok := c.last[is.Path]; ok && last.was == was.Digest && last.is == is.Digest && last.hidden == hidden {
		return last.groupKey
	}
	d := groupKey{Difference: Difference{Kind: Content}}
	var err error
	if len(is.Content) == 0 && !is.Digest.IsZero() {
		is.Content, err = c.site.Content(is.Digest)
	}
	switch before, after := withoutStamps(was.Content), withoutStamps(is.Content); {
	case err != nil:
		d.Diff = fmt.Sprintf("the content cannot be read: %v\n", err)
	case bytes.Equal(before, after):
		d.Kind = Stamp
	case hidden:
		d.Secret = true
	default:
		if d.Secret = c.hasSecret(before) || c.hasSecret(after); !d.Secret {
			d.Diff = textdiff.Unified("Warewulf", "Samara", before, after)
			d.change = contentChange(d.Diff, words)
		}
	}
	c.last[is.Path] = compared{was.Digest, is.Digest, hidden, d}
	return d
}

// hasSecret reports whether a content has a password or a line of a secret file. Only Samara's templates tell what they
// have read, and the file in Warewulf may be of another template.
func (c *contents) hasSecret(content []byte) bool {
	has := func(secret string) bool { return bytes.Contains(content, []byte(secret)) }
	return slices.ContainsFunc(c.secrets, has) || slices.ContainsFunc(c.own, has)
}

// What templates get as .BuildTime, the line in which Warewulf's usual header has .BuildHost, and .BuildSource, which
// here is only the path in the overlay.
var (
	buildTime   = regexp.MustCompile(`\d\d-\d\d-\d{4} \d\d:\d\d:\d\d [A-Z+-][A-Z0-9]+`)
	buildHost   = regexp.MustCompile(`(?m)^(#[ \t]*Host:[ \t]+|Host: {3})\S+$`)
	buildSource = regexp.MustCompile(`/[^\s"'=:]*overlays/[^/\s]+(?:/rootfs)?(/\S+\.ww)\b`)
)

// withoutStamps returns a content without what says when and where it was built.
func withoutStamps(content []byte) []byte {
	content = buildTime.ReplaceAll(content, []byte("(time)"))
	content = buildHost.ReplaceAll(content, []byte("${1}(host)"))
	return buildSource.ReplaceAll(content, []byte("${1}"))
}

// contentChange returns a digest of the lines that a diff removes and adds. It is the same for nodes whose lines
// differ only in their own names and addresses.
func contentChange(diff string, words *strings.Replacer) fleet.Digest {
	var changed []byte
	for line := range strings.Lines(diff) {
		if !strings.HasPrefix(line, " ") && !strings.HasPrefix(line, "@@") {
			changed = append(changed, words.Replace(line)...)
		}
	}
	return sha256.Sum256(changed)
}

// wordsOf returns what replaces the names and addresses of a resolved node by what they are.
func wordsOf(oldName string, n fleet.Node) *strings.Replacer {
	words := [][2]string{{n.Name, "name"}, {oldName, "old name"}, {n.BMC.Address.String(), "bmc"}}
	for _, i := range n.Interfaces {
		words = append(words, [2]string{i.IP.String(), i.Name + " ip"}, [2]string{i.IP6.String(), i.Name + " ip6"},
			[2]string{i.MAC.String(), i.Name + " mac"})
	}
	slices.SortStableFunc(words, func(a, b [2]string) int { return len(b[0]) - len(a[0]) })
	var pairs []string
	for _, w := range words {
		if w[0] != "" {
			pairs = append(pairs, w[0], "\x00"+w[1]+"\x00")
		}
	}
	return strings.NewReplacer(pairs...)
}
