package fleet

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
)

// check validates v, a struct with these fields, by the tags "values", "check" and "max".
func (fields structFields) check(v reflect.Value) error {
	for i := range fields {
		if f := &fields[i]; f.group != nil || len(f.words) > 0 || f.rule != "" || f.maxItems > 0 {
			if err := f.checkIn(v); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkIn validates the field f of a struct by its tags. In a list they apply to each item.
func (f *structField) checkIn(parent reflect.Value) error {
	v := parent.FieldByIndex(f.index)
	if v.IsZero() {
		return nil
	}
	var err error
	switch what := strings.ReplaceAll(f.name, "_", " "); {
	case f.maxItems > 0 && v.Len() > f.maxItems:
		err = fmt.Errorf("%w %s: %d, at most %d", ErrInvalid, what, v.Len(), f.maxItems)
	case v.Kind() == reflect.Slice:
		for at := 0; at < v.Len() && err == nil; at++ {
			err = f.checkItem(strings.TrimSuffix(what, "s"), v.Index(at))
		}
	case v.Kind() == reflect.Struct:
		err = f.group.check(v)
	case v.Kind() == reflect.String:
		err = f.checkString(what, v.String())
	case f.rule == "count":
		err = checkCount(int(v.Int()))
	case f.rule == "port" && (v.Int() < 0 || v.Int() > 65535):
		err = fmt.Errorf("%w %s %d: want a port from 1 to 65535", ErrInvalid, what, v.Int())
	}
	return inField(f.name, err)
}

func (f *structField) checkItem(what string, item reflect.Value) error {
	switch {
	case f.group != nil:
		return inField(pathKey(item.Field(0).String()), f.group.check(item))
	case f.negatable:
		return f.checkString(what, strings.TrimPrefix(item.String(), "~"))
	}
	return f.checkString(what, item.String())
}

func (f *structField) checkString(what, s string) error {
	if last := len(f.words) - 1; last >= 0 && !slices.Contains(f.words, s) {
		return fmt.Errorf("%w value %.40q: want %s or %s", ErrInvalid, s, strings.Join(f.words[:last], ", "), f.words[last])
	}
	switch rule, limit, _ := strings.Cut(f.rule, "="); rule {
	case "name":
		return CheckName(what, s)
	case "label":
		return CheckLabel(what, s)
	case "word":
		return checkWord(what, s)
	case "path":
		return checkPath(what, s)
	case "text":
		return checkText(what, s, 256)
	case "command":
		return checkCommand(s)
	case "duration":
		longest, _ := time.ParseDuration(limit) // a test finds a malformed tag
		return checkDuration(s, time.Second, longest)
	}
	return nil
}
