package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A note is something wrong that a template has met, and that does not keep the node from getting its files.
type note struct {
	text  string
	level Level
}

// warn adds a warning to the result of the template. The text must not have the node's name or a secret.
func (d *root) warn(text string) { d.addNote(note{text, Warning}) }

// refuse is like warn, but a change that causes it is refused, and the status lists it.
func (d *root) refuse(text string) { d.addNote(note{text, Wrong}) }

// maxNotes bounds the notes of one template for one node.
const maxNotes = 20

func (d *root) addNote(n note) {
	if len(d.notes) < maxNotes && !slices.Contains(d.notes, n) {
		d.notes = append(d.notes, n)
	}
}

// secret returns the bytes of a secret file, and whether there is one.
func (d *root) secret(path string) ([]byte, bool) {
	d.reads(inSecrets)
	if content, ok := d.site.Secrets[path]; ok {
		return content, true
	}
	return d.trace(ReadFile, path)
}

// noSecret describes a secret file that does not exist.
func (d *root) noSecret(path string) string {
	return fmt.Sprintf("there is no secret file %s; set it with samara secret set %s FILE%s",
		path, phrase.ShellPath(path), phrase.Hint(path, sortedKeys(d.site.Secrets)))
}

// imageFile returns a file of the node's image: nil if the image lacks it, or the node has no image. Callers must
// return the error as it is, or wrapped.
func (d *root) imageFile(path string) ([]byte, error) {
	d.reads(inImageFiles)
	if d.image.IsZero() {
		return nil, nil
	}
	content, err := d.site.ImageFile(d.image, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}
