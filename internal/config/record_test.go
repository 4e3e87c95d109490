package config

import (
	"reflect"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab/record"
)

// TestRecordHasYAMLKeys records every spelling that Parse accepts, with "_" for a blank, and the field that it sets.
func TestRecordHasYAMLKeys(t *testing.T) {
	s, err := newSchema()
	if err != nil {
		t.Fatal(err)
	}
	objects := map[string]reflect.Type{
		fleet.ObjectNode:    reflect.TypeFor[fleet.Node](),
		fleet.ObjectProfile: reflect.TypeFor[fleet.Profile](),
		fleet.ObjectNetwork: reflect.TypeFor[fleet.Network](),
		fleet.ObjectCluster: reflect.TypeFor[fleet.ClusterSettings](),
	}
	names := record.Names{}
	for _, section := range sections() {
		path := section.name
		if section.kind != fleet.ObjectCluster {
			path += ".*"
		}
		if section.alias != "" {
			names[section.alias] = "alias of " + section.name
		}
		recordKeys(names, path, section.schema(s), objects[section.kind])
	}
	record.Check(t, "yaml.txt", names)
}

// recordKeys adds the keys of a mapping that is read into a struct of the given type.
func recordKeys(names record.Names, path string, m *mappingSchema, object reflect.Type) {
	for spelling, k := range m.byKey {
		if k.field != nil {
			names[path+"."+spelling] = object.FieldByIndex(k.field.index).Type.String() + " for " + k.field.path
		}
		if k.mapping != nil {
			recordKeys(names, path+"."+spelling, k.mapping, object)
		}
	}
	switch named := m.named; {
	case named == nil:
	case named.field != nil:
		names[path+".*"] = object.FieldByIndex(named.index).Type.Elem().String() + " for " + named.field.path
	default:
		recordKeys(names, path+".*", named.mapping, named.item)
	}
}
