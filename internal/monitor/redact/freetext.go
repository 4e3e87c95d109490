package redact

import (
	"encoding/json"
	"path"
	"slices"
	"strings"
)

// WithoutFreeText returns the files of a bundle without what people have written: comments, the messages of changes,
// and their reasons for operations. No rule can recognize a password there.
func WithoutFreeText(files []File) []File {
	files, quoted := slices.Clone(files), knownSecrets{}
	seen := map[string]bool{}
	values := make([]any, len(files))
	for i, f := range files {
		decoder := json.NewDecoder(strings.NewReader(f.Content))
		if decoder.UseNumber(); path.Ext(f.Name) != ".json" || decoder.Decode(&values[i]) != nil {
			continue
		}
		values[i] = rewrite(values[i], []string{f.Name}, func(keys []string, text string) string {
			if text == "" || !isFreeText(keys[0], keys[len(keys)-1]) {
				return text
			}
			for _, form := range quotations(text) {
				// A single word may also be one of Samara's own.
				if !seen[form] && len(form) >= minSecret && strings.Contains(form, " ") {
					seen[form] = true
					quoted.add(knownSecret{form, 0, len(form)})
				}
			}
			return Mark
		})
	}
	clean := func(_ []string, text string) string { return replaceSpans(text, quoted.find(text)) }
	for i, v := range values {
		if v == nil {
			files[i].Content = clean(nil, files[i].Content)
		} else if encoded, err := json.Marshal(rewrite(v, nil, clean)); err == nil { // it was decoded from JSON
			files[i].Content = string(encoded)
		}
	}
	return files
}

// isFreeText reports whether a key in a file of a bundle has free text.
func isFreeText(file, key string) bool {
	return key == "comment" || key == "why" || file == "events.json" && key == "message" ||
		file == "maintenance.json" && key == "reason"
}
