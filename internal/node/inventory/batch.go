package inventory

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/internal/bmc/bios"
)

// This file has the form in which controllers exchange and save readings.

// batchSize bounds the nodes of a Batch. If they share nothing, it has about 20 MB.
const batchSize = 200

// A Batch is readings, and one copy of each value that they share.
type Batch struct {
	Readings   []record                     `json:"readings,omitempty"`
	Parts      map[string]partList          `json:"parts,omitempty"`
	Settings   map[string]map[string]string `json:"settings,omitempty"`
	Registries map[string]bios.Registry     `json:"registries,omitempty"`
	Contacts   map[string]contact           `json:"contacts,omitempty"`

	Passwords []string `json:"password_names,omitempty"` // all BIOS settings that are known to be passwords
}

// A record is a reading with the keys of its shared values in a Batch.
type record struct {
	Reading
	Parts    string `json:"parts,omitempty"`
	Settings string `json:"settings,omitempty"`
	Registry string `json:"registry,omitempty"`
}

// pack adds a shared value to those of a batch, and returns its key.
func pack[T any](values map[string]T, s *shared[T]) string {
	if s == nil {
		return ""
	}
	values[s.id] = s.value
	return s.id
}

// unpack returns the shared value with a key, or nil.
func unpack[T any](values map[string]T, id string) *shared[T] {
	if value, ok := values[id]; ok {
		return &shared[T]{id, value}
	}
	return nil
}

// changedAfter returns the entries that have changed after a number of changes, in that order.
func (s *Store) changedAfter(changes uint64) (changed []entry) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if changes >= s.changes {
		return nil
	}
	for _, e := range s.machines {
		if e.change > changes {
			changed = append(changed, *e)
		}
	}
	slices.SortFunc(changed, func(a, b entry) int { return cmp.Compare(a.change, b.change) })
	return changed
}

// contactsAfter returns the contacts that have changed after a number of changes, and the present number.
func (s *Store) contactsAfter(changes uint64) (changed map[string]contact, present uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if changes >= s.changes {
		return nil, changes
	}
	changed = maps.Clone(s.contacts)
	maps.DeleteFunc(changed, func(_ string, c contact) bool { return c.change <= changes })
	return changed, s.changes
}

func batchOf(entries []entry) Batch {
	b := Batch{
		Parts:      map[string]partList{},
		Settings:   map[string]map[string]string{},
		Registries: map[string]bios.Registry{},
	}
	for _, e := range entries {
		for _, r := range []Reading{e.Agent, e.BMC} {
			if r.Source != "" {
				b.Readings = append(b.Readings,
					record{r, pack(b.Parts, r.parts), pack(b.Settings, r.settings), pack(b.Registries, r.registry)})
			}
		}
	}
	return b
}

// Since returns the first readings that the store has taken after a number of changes, and the number to go on with.
func (s *Store) Since(changes uint64) (_ Batch, next uint64) {
	contacts, next := s.contactsAfter(changes)
	changed := s.changedAfter(changes)
	if len(changed) > batchSize {
		changed, next = changed[:batchSize], min(next, changed[batchSize-1].change)
	}
	b := batchOf(changed)
	b.Contacts, b.Passwords = contacts, s.knownPasswords()
	return b, next
}

// Merge takes the readings of a batch that are later than its own. The result does not depend on the order of batches.
func (s *Store) Merge(b Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.learnPasswords(b.Passwords)
	for key, c := range b.Contacts {
		s.mergeContact(key, c)
	}
	for _, one := range b.Readings {
		r := one.Reading
		r.parts = unpack(b.Parts, one.Parts)
		r.settings = unpack(b.Settings, one.Settings)
		r.registry = unpack(b.Registries, one.Registry)
		if r.Source == FromAgent || r.Source == FromBMC {
			s.merge(r)
		}
	}
}

// A savedBatch is one line of a file.
type savedBatch struct {
	Cluster string `json:"cluster"` // its ID
	Batch
}

// Save writes all readings of the cluster with an ID.
func (s *Store) Save(w io.Writer, cluster string) error {
	out := json.NewEncoder(w)
	for entries := range slices.Chunk(s.changedAfter(0), batchSize) {
		if err := out.Encode(savedBatch{cluster, batchOf(entries)}); err != nil {
			return err
		}
	}
	contacts, _ := s.contactsAfter(0)
	return out.Encode(savedBatch{cluster, Batch{Contacts: contacts, Passwords: s.knownPasswords()}})
}

// Load merges what Save has written for the cluster with an ID. After an error, it keeps what it has read until then.
func (s *Store) Load(r io.Reader, cluster string) error {
	for in := json.NewDecoder(r); ; {
		var saved savedBatch
		if err := in.Decode(&saved); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if saved.Cluster == cluster {
			s.Merge(saved.Batch)
		}
	}
}
