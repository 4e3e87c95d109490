package fleet

import "strings"

// A HarmKind is a kind of loss. Its value is also the name of the flag that accepts it.
type HarmKind string

// The kinds of harm.
const (
	HarmEraseData     HarmKind = "erase-data"
	HarmEndJobs       HarmKind = "end-jobs"
	HarmExposeSecrets HarmKind = "expose-secrets"
	HarmRestoreAccess HarmKind = "restore-access"
	HarmDropChanges   HarmKind = "drop-changes"
)

// A Harm is what a request would lose. The controller refuses the request unless it accepts the harm.
type Harm struct {
	Kind    HarmKind `json:"kind"`
	Objects []string `json:"objects"` // names of nodes, or KIND/NAME of other objects, sorted
	Text    string   `json:"text"`    // says what would be lost, and how to avoid that
	ID      string   `json:"id"`      // stands for this kind and exactly these objects in the parameter accept
}

// Harms is the error of a request that has not accepted these harms. It wraps ErrHarm.
type Harms []Harm

func (all Harms) Error() string {
	texts := make([]string, len(all))
	for i, h := range all {
		texts[i] = h.Text
	}
	return strings.Join(texts, "; ")
}

func (Harms) Unwrap() error { return ErrHarm }
