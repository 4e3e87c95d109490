package fleet

import (
	"reflect"
	"slices"
	"testing"
)

func TestEveryFieldOfASnapshotHasOneCollection(t *testing.T) {
	for f := range reflect.TypeFor[snapshotRecord]().Fields() {
		var rec snapshotRecord
		reflect.ValueOf(&rec).Elem().FieldByIndex(f.Index).Set(reflect.New(f.Type.Elem()))
		set := slices.DeleteFunc(new(State).collections(&rec), func(c collection) bool { return !c.isSet() })
		if len(set) != 1 && rec.End == nil {
			t.Errorf("%s has %d rows in State.collections, want 1", f.Name, len(set))
		}
	}
}
