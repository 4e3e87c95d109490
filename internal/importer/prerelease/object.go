package prerelease

import (
	"encoding/json"
	"errors"
	"fmt"
)

// An object is a JSON object. Its values stay encoded, so that what no conversion names keeps its bytes.
type object map[string]json.RawMessage

// decode reads the value of a key, if o has it.
func (o object) decode(key string, into any) error {
	if o[key] == nil {
		return nil
	}
	if err := json.Unmarshal(o[key], into); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

// A conversion changes an object in place.
type conversion func(object) error

// apply converts an encoded object.
func (c conversion) apply(text json.RawMessage) (json.RawMessage, error) {
	var o object
	if err := json.Unmarshal(text, &o); err != nil {
		return nil, err
	}
	if o == nil {
		return nil, errors.New("null, want an object")
	}
	if err := c(o); err != nil {
		return nil, err
	}
	return json.Marshal(o)
}

// steps runs conversions in order.
func steps(all ...conversion) conversion {
	return func(o object) error {
		for _, c := range all {
			if err := c(o); err != nil {
				return err
			}
		}
		return nil
	}
}

// in converts the object at a key, if there is one.
func in(key string, c conversion) conversion {
	return func(o object) (err error) {
		if o[key] == nil {
			return nil
		}
		if o[key], err = c.apply(o[key]); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		return nil
	}
}

// inEach converts the objects in the list at a key, if there is one.
func inEach(key string, c conversion) conversion {
	return func(o object) error {
		var list []json.RawMessage
		err := o.decode(key, &list)
		if err != nil || list == nil {
			return err
		}
		for i := range list {
			if list[i], err = c.apply(list[i]); err != nil {
				return fmt.Errorf("%s: %w", key, err)
			}
		}
		return set(key, list)(o)
	}
}

func set(key string, value any) conversion {
	return func(o object) (err error) {
		o[key], err = json.Marshal(value)
		return err
	}
}

func remove(key string) conversion {
	return func(o object) error {
		delete(o, key)
		return nil
	}
}

func rename(from, to string) conversion {
	return func(o object) error {
		if value, ok := o[from]; ok {
			o[to] = value
			delete(o, from)
		}
		return nil
	}
}
