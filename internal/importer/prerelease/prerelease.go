// Package prerelease converts the state in a backup of cf7c2ef, the last version before the first release, to format 1.
// The rest of such a backup needs no conversion. The log of that version is not read: replaying it takes its rules.
package prerelease

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// A head is the first line of a snapshot.
type head struct {
	Samara string `json:"samara"`
	Format int    `json:"format"`
}

// The first line of a snapshot of cf7c2ef. Formats before the first release have their own numbers.
const (
	oldMagic  = "state"
	oldFormat = 4
)

// Wrote reports whether a version before the first release wrote a snapshot.
func Wrote(snapshot []byte) bool {
	var h head
	return json.NewDecoder(bytes.NewReader(snapshot)).Decode(&h) == nil && h.Samara == oldMagic
}

// Convert returns the state in a snapshot of cf7c2ef, and a line for each thing that differs afterwards or that an
// administrator must do. sealKey is that of the same backup. A record or a field that it does not know is an error.
func Convert(snapshot, sealKey []byte) (fleet.State, []string, error) {
	state, err := convertSnapshot(snapshot, sealKey)
	if err != nil {
		return fleet.State{}, nil, fmt.Errorf("convert the state of cf7c2ef: %w", err)
	}
	return state, notes(state), nil
}

func convertSnapshot(snapshot, sealKey []byte) (fleet.State, error) {
	in := json.NewDecoder(bytes.NewReader(snapshot))
	var h head
	if err := in.Decode(&h); err != nil {
		return fleet.State{}, err
	}
	if h != (head{oldMagic, oldFormat}) {
		return fleet.State{}, fmt.Errorf("it has format %d of a version before the first release, want %d; "+
			"run cf7c2ef on all controllers, and back up again", h.Format, oldFormat)
	}
	out := bytes.NewBufferString(`{"samara":"snapshot","format":1}` + "\n")
	convert := recordConversion(sealKey)
	for number := 1; in.More(); number++ {
		var record json.RawMessage
		err := in.Decode(&record)
		if err == nil {
			record, err = convert.apply(record)
		}
		if err != nil {
			return fleet.State{}, fmt.Errorf("record %d: %w", number, err)
		}
		out.Write(append(record, '\n'))
	}
	return fleet.ReadState(out)
}

// recordConversion returns all differences between a record of cf7c2ef and one of format 1.
func recordConversion(sealKey []byte) conversion {
	settings := steps(rename("reseed", "seed_after_boot"), sortInterfaces)
	nodeOrProfile := steps(in("node", settings), in("profile", settings))
	return steps(
		in("cluster", steps(set("format", 1), remove("token_key"), convertKeys(sealKey))),
		in("image", setCurrentVersion),
		nodeOrProfile,
		in("token", steps(rename("spent", "used_by"), rename("spent_key", "used_by_key"))),
		in("user", inEach("certificates", rename("by", "issued_by"))),
		in("outcome", convertReason),
		rename("past", "change"),
		in("change", steps(
			rename("who", "author"),
			rename("why", "message"),
			rename("user", "operation"),
			in("operation", set("kind", "user")),
			inEach("changed", in("before", nodeOrProfile)),
		)),
	)
}

// sortInterfaces sorts the interfaces of a node by name, as a state has them. Some routes of cf7c2ef did not.
func sortInterfaces(node object) error {
	var all []object
	if err := node.decode("interfaces", &all); err != nil || all == nil {
		return err
	}
	// Names need no escapes, and the closing quote sorts before all of their characters.
	slices.SortFunc(all, func(a, b object) int { return bytes.Compare(a["name"], b["name"]) })
	return set("interfaces", all)(node)
}

// setCurrentVersion makes the last version of an image the current one: cf7c2ef boots the newest.
func setCurrentVersion(image object) error {
	var versions []struct{ Number int }
	if err := image.decode("versions", &versions); err != nil {
		return err
	}
	if len(versions) == 0 {
		return errors.New("it has no version")
	}
	return set("current", versions[len(versions)-1].Number)(image)
}

// convertReason renames the code of a remembered refusal.
func convertReason(outcome object) error {
	var reason string
	if err := outcome.decode("reason", &reason); err != nil {
		return err
	}
	codes := map[string]string{"unknown": "unknown_machine", "format": "needs_upgrade", "join": "join_refused"}
	if code, ok := codes[reason]; ok {
		return set("reason", code)(outcome)
	}
	return nil
}

// convertKeys gives a cluster the secret for SSH host keys, and a CA certificate that can sign its successor.
func convertKeys(sealKey []byte) conversion {
	return func(cluster object) error {
		var ca, sealed []byte
		if err := errors.Join(cluster.decode("ca", &ca), cluster.decode("ca_key", &sealed)); err != nil {
			return err
		}
		key, err := sealing.Unseal(sealKey, sealed, sealing.AboutCAKey)
		if err != nil {
			return err
		}
		if ca, err = identity.ReissueAuthority(ca, key); err != nil {
			return err
		}
		seed := make([]byte, 32)
		_, _ = rand.Read(seed) // never fails since Go 1.24
		if seed, err = sealing.Seal(sealKey, seed, sealing.AboutHostKeys); err != nil {
			return err
		}
		return steps(set("ca", ca), set("host_key_seed", seed))(cluster)
	}
}
