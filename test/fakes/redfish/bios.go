package redfish

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"

	"github.com/samara-hpc/samara/test/fakes/personality"
)

// The BIOS settings of all personalities. They also have BootMode, PxeDev1EnDis, SecureBoot and TpmSecurity, which a
// copied baseline leaves out, and SerialNumber, SHA256SetupPassword and SetupKey, which must never be shown.
const (
	SMT      = "LogicalProc"        // Enabled, as at the start, or Disabled
	Profile  = "SysProfile"         // Performance, as at the start, Balanced, PowerSaving or Custom
	Delay    = "AcPwrRcvryDelay"    // an integer from 0 to 240, at the start 60
	Prefetch = "HardwarePrefetcher" // a Boolean, at the start true
	AES      = "AesNi"              // Enabled, and read-only

	// Governor exists after AddGovernor. Unless Profile is Custom, it is read-only and has the name of the profile.
	Governor = "CpuGovernor"

	// PasswordHash and SetupKey are the values of the secret settings. Only the registry tells that the second is one.
	PasswordHash = "5E884898DA28047151D0E56F8DC6292773603D0D6AABBDD62A11EF721D1542D8"
	SetupKey     = "open sesame"
)

// A biosModel is how a personality offers its BIOS settings.
type biosModel struct {
	settings     string // the name of the settings object
	listsAll     bool   // it has all settings, and not only the pending ones
	registry     string // as the BIOS names it
	registryID   string // as Registries lists it
	displayNames bool   // values are the display names of the registry
}

func biosModelOf(p personality.Name) biosModel {
	const name = "BiosAttributeRegistry"
	return map[personality.Name]biosModel{
		personality.IDRAC:      {"Settings", false, name + ".v1_0_3", name + ".v1_0_0", false},
		personality.ILO:        {"settings", true, name + "A42.v1_2_60", name + "A42.v1_2_60", false},
		personality.XCC:        {"Pending", true, name + ".1.0.0", name + ".1.0.0", false},
		personality.Supermicro: {"SD", false, name + ".v1_0_0", name, true},
		personality.OpenBMC:    {"Settings", false, "", name, false},
		personality.DGX:        {"SD", true, name + "113.1.1.3", name + "113.1.1.3", false},
	}[p]
}

type biosState struct {
	biosModel
	present, pending Object
	allowed          map[string][]string // the values of the enumerations
	dropped          []string
	job              Object // of an iDRAC; nil unless one is scheduled
	jobs, patches    int
	version          int // for ETags
}

// RegistryPath is where the attribute registry is.
const RegistryPath = root + "/RegistryStore/bios.json"

func (r *Server) jobsPath() string { return r.Manager + "/Oem/Dell/Jobs" }

func (r *Server) addBIOS() {
	b, onOff := &r.bios, []string{"Enabled", "Disabled"}
	b.biosModel, b.pending = biosModelOf(r.kind), Object{}
	b.allowed = map[string][]string{
		SMT: onOff, AES: onOff, "PxeDev1EnDis": onOff, "SecureBoot": {"Disabled", "Enabled"}, "TpmSecurity": onOff,
		Profile: {"Performance", "Balanced", "PowerSaving", "Custom"}, "BootMode": {"Uefi", "Bios"},
	}
	b.present = Object{Delay: 60.0, Prefetch: true, "SHA256SetupPassword": PasswordHash, "SetupKey": SetupKey}
	entries := []Object{
		{"AttributeName": Delay, "Type": "Integer", "LowerBound": 0, "UpperBound": 240},
		{"AttributeName": Prefetch, "Type": "Boolean"},
		{"AttributeName": "SerialNumber", "Type": "String"},
		{"AttributeName": "SHA256SetupPassword", "Type": "String"},
		{"AttributeName": "SetupKey", "Type": "Password"},
	}
	for name, allowed := range b.allowed {
		var values []Object
		for i, value := range allowed {
			v := Object{"ValueName": value, "ValueDisplayName": "Set to " + value}
			if b.displayNames {
				v = Object{"ValueName": fmt.Sprint(i), "ValueDisplayName": value}
			}
			values = append(values, v)
		}
		b.present[name] = allowed[0]
		entry := Object{"AttributeName": name, "Type": "Enumeration", "Value": values, "ReadOnly": name == AES}
		entries = append(entries, entry)
	}
	r.Put(RegistryPath, Object{
		"@odata.type": "#AttributeRegistry.v1_3_0.AttributeRegistry", "Name": "BIOS", "Language": "en",
		"RegistryVersion": "1.0.0", "OwningEntity": "Example", "RegistryEntries": Object{"Attributes": entries},
	})
	r.Resources[root]["Registries"] = r.Add(root+"/Registries", b.registryID, Object{
		"Name": "BIOS", "Registry": b.registryID, "Languages": []string{"en"},
		"Location": []Object{{"Language": "en", "Uri": RegistryPath}},
	})
	r.Resources[r.System]["Bios"] = Link(r.System + "/Bios")
	if r.kind == personality.IDRAC {
		r.Add(r.jobsPath(), "JID_0", Object{"Name": "Job", "JobType": "BIOSConfiguration", "JobState": "Completed"})
	}
}

// AddGovernor adds the setting Governor, and the dependencies by which Profile locks it.
func (r *Server) AddGovernor() {
	b := &r.bios
	b.present[Governor] = b.present[Profile]
	var dependencies []Object
	for i, profile := range b.allowed[Profile] {
		from := Object{
			"MapFromAttribute": Profile, "MapFromProperty": "CurrentValue", "MapFromCondition": "EQU", "MapFromValue": profile,
		}
		d := Object{
			"MapFrom": []Object{from}, "MapToAttribute": Governor, "MapToProperty": "CurrentValue", "MapToValue": profile,
		}
		if b.displayNames {
			from["MapFromValue"] = fmt.Sprint(i)
		}
		if profile == "Custom" {
			from["MapFromCondition"], d["MapToProperty"], d["MapToValue"] = "NEQ", "ReadOnly", true
		}
		dependencies = append(dependencies, Object{"Type": "Map", "DependencyFor": Governor, "Dependency": d})
	}
	entries := r.Resources[RegistryPath]["RegistryEntries"].(Object)
	entries["Dependencies"] = dependencies
	governor := Object{"AttributeName": Governor, "Type": "String", "ReadOnly": true}
	entries["Attributes"] = append(entries["Attributes"].([]Object), governor)
}

// serveBIOS answers a request about the BIOS, and reports whether it was one.
func (r *Server) serveBIOS(w http.ResponseWriter, q *http.Request, path string, body []byte) bool {
	b, get := &r.bios, q.Method == http.MethodGet
	present := r.System + "/Bios"
	next, writable := present+"/"+b.settings, present+"/"+b.settings
	if r.kind == personality.Supermicro {
		writable = present
	}
	etag, match := fmt.Sprintf(`"bios%d"`, b.version), q.Header.Get("If-Match")
	switch {
	case get && path == RegistryPath && r.kind == personality.ILO && r.Resources[path] != nil:
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		_ = json.NewEncoder(z).Encode(r.Resources[path])
		_ = z.Close()
	case q.Method == http.MethodDelete && b.job != nil && path == b.job["@odata.id"]:
		b.job["JobState"] = "Failed"
		b.job, b.pending = nil, Object{}
		answer(w, Object{})
	case path != present && path != next || r.Resources[path] != nil: // a test may put another resource there
		return false
	case get:
		if r.kind != personality.IDRAC && r.kind != personality.OpenBMC {
			w.Header().Set("ETag", etag)
		}
		answer(w, r.biosResource(path, next))
	case q.Method != http.MethodPatch || path != writable:
		refuse(w, http.StatusMethodNotAllowed, "The settings are not changed here.")
	case match != "" && (r.RejectsIfMatch || match != "*" && match != etag):
		refuse(w, http.StatusPreconditionFailed, "The ETag is not the present one.")
	case match == "" && r.kind == personality.DGX:
		refuse(w, http.StatusPreconditionRequired, "An ETag is required.")
	default:
		r.patchBIOS(w, body)
	}
	return true
}

func (r *Server) biosResource(path, next string) Object {
	b := &r.bios
	o := Object{"@odata.id": path, "Id": "Bios", "Name": "BIOS", "Attributes": b.present}
	if b.registry != "" {
		o["AttributeRegistry"] = b.registry
	}
	if path != next {
		o["@Redfish.Settings"] = Object{"SettingsObject": Link(next)}
		return o
	}
	attributes := Object{}
	if b.listsAll {
		attributes = maps.Clone(b.present)
	}
	maps.Copy(attributes, b.pending)
	o["Attributes"] = attributes
	switch {
	case r.kind == personality.IDRAC:
		o["Oem"] = Object{"Dell": Object{"Jobs": Link(r.jobsPath())}}
	case r.kind == personality.Supermicro && len(attributes) == 0:
		delete(o, "Attributes")
	}
	return o
}

func (r *Server) patchBIOS(w http.ResponseWriter, body []byte) {
	b := &r.bios
	b.patches++
	var patch struct {
		Attributes Object
		When       struct{ ApplyTime string } `json:"@Redfish.SettingsApplyTime"`
	}
	_ = json.Unmarshal(body, &patch)
	profile := cmp.Or(patch.Attributes[Profile], b.pending[Profile], b.present[Profile])
	for name, value := range patch.Attributes {
		allowed := b.allowed[name] == nil || slices.Contains(b.allowed[name], fmt.Sprint(value))
		isLocked := name == Governor && profile != "Custom"
		if name == AES || isLocked || !allowed || reflect.TypeOf(value) != reflect.TypeOf(b.present[name]) {
			refuse(w, http.StatusBadRequest, "The attribute "+name+" cannot have this value.")
			return
		}
	}
	if b.job != nil {
		refuse(w, http.StatusBadRequest, "Pending configuration values are already committed.")
		return
	}
	maps.Copy(b.pending, patch.Attributes)
	b.version++
	if r.kind == personality.IDRAC && patch.When.ApplyTime == "OnReset" {
		r.scheduleJob()
		w.Header().Set("Location", fmt.Sprint(root, "/TaskService/Tasks/JID_", b.jobs))
		w.WriteHeader(http.StatusAccepted)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (r *Server) scheduleJob() {
	b := &r.bios
	b.jobs++
	b.job = Object{"Name": "Job", "JobType": "BIOSConfiguration", "JobState": "Scheduled"}
	r.Add(r.jobsPath(), fmt.Sprint("JID_", b.jobs), b.job)
}

// applyPending is what the firmware does at each boot. That of Dell does nothing without a job.
func (r *Server) applyPending() {
	b := &r.bios
	if b.job != nil {
		b.job["JobState"] = "Completed"
	} else if r.kind == personality.IDRAC {
		return
	}
	maps.DeleteFunc(b.pending, func(name string, _ any) bool { return slices.Contains(b.dropped, name) })
	maps.Copy(b.present, b.pending)
	if b.present[Governor] != nil && b.present[Profile] != "Custom" {
		b.present[Governor] = b.present[Profile]
	}
	b.job, b.pending = nil, Object{}
	b.version++
}

// Rebooted tells the BMC that its machine has gone through the firmware by itself, which applies the pending settings.
// Like the other methods below, it may be called while requests are under way.
func (r *Server) Rebooted() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.applyPending()
}

// jsonValue returns a value in the type that it has after decoding.
func jsonValue(value any) any {
	if n, ok := value.(int); ok {
		return float64(n)
	}
	return value
}

// SetBIOS sets or adds a present setting, as a person does in the setup menu. value is a string, an int or a bool.
func (r *Server) SetBIOS(name string, value any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bios.present[name] = jsonValue(value)
	r.bios.version++
}

// SetPending leaves a setting for the next boot, as another client does.
func (r *Server) SetPending(name string, value any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bios.pending[name] = jsonValue(value)
	r.bios.version++
	if r.kind == personality.IDRAC && r.bios.job == nil {
		r.scheduleJob()
	}
}

// BIOS returns the present value of a setting as text.
func (r *Server) BIOS(name string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprint(r.bios.present[name])
}

// Pending returns the settings that the next boot changes, as text.
func (r *Server) Pending() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	pending := map[string]string{}
	for name, value := range r.bios.pending {
		if value != r.bios.present[name] {
			pending[name] = fmt.Sprint(value)
		}
	}
	return pending
}

// DropSetting makes the BMC accept a setting, and lose it at the boot.
func (r *Server) DropSetting(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bios.dropped = append(r.bios.dropped, name)
}

// BIOSPatches returns how many requests have tried to change BIOS settings, at the right place and with a valid ETag.
func (r *Server) BIOSPatches() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bios.patches
}
