package redfish

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
)

// A lampModel is how a personality offers its identification lamp. Together they cover what the schemas allow.
type lampModel struct {
	inChassis bool // it is switched in the chassis, and not in the system
	mirrored  bool // the system shows the lamp of the chassis, and does not let it be written
	property  string
	on, off   []any // the values that it takes; it shows the first
}

func (r *Server) lampPath() string {
	if r.model.lamp.inChassis {
		return r.Chassis
	}
	return r.System
}

// withLamp returns a resource with the state of the lamp, if it shows that.
func (r *Server) withLamp(path string, o Object) Object {
	l := r.model.lamp
	if path != r.lampPath() && (path != r.System || !l.mirrored) {
		return o
	}
	o = maps.Clone(o)
	o[l.property] = l.off[0]
	if r.Lamp {
		o[l.property] = l.on[0]
	}
	return o
}

func (r *Server) serveLamp(w http.ResponseWriter, path string, body []byte) {
	var patch Object
	_ = json.Unmarshal(body, &patch)
	l := r.model.lamp
	switch value := patch[l.property]; {
	case path != r.lampPath() || value == nil:
		refuse(w, http.StatusBadRequest, "The property cannot be written.")
	case !slices.Contains(l.on, value) && !slices.Contains(l.off, value):
		refuse(w, http.StatusBadRequest, "The value is not in the list.")
	default:
		if !r.Lies {
			r.Lamp = slices.Contains(l.on, value)
		}
		r.version++
		answer(w, Object{})
	}
}
