package bios

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// dependencyOf returns the JSON of a dependency such as "A EQU 1, B NEQ 2 AND => C ReadOnly true".
func dependencyOf(text string) string {
	condition, result, _ := strings.Cut(text, " => ")
	var terms []string
	for term := range strings.SplitSeq(condition, ", ") {
		w := append(strings.Fields(term), "")
		terms = append(terms, fmt.Sprintf(`{"MapFromAttribute": %q, "MapFromProperty": "CurrentValue",
			"MapFromCondition": %q, "MapFromValue": %s, "MapTerms": %q}`, w[0], w[1], w[2], w[3]))
	}
	w := strings.Fields(result)
	return fmt.Sprintf(`{"Dependency": {"MapFrom": [%s], "MapToAttribute": %q, "MapToProperty": %q, "MapToValue": %s}}`,
		strings.Join(terms, ","), w[0], w[1], w[2])
}

func TestEffectsOfLocks(t *testing.T) {
	t.Parallel()
	present := map[string]string{"Plan": "Fast", "Idle": "Off", "Turbo": "On", "Cores": "8"}
	const (
		preset = `Plan NEQ "Custom" => Idle ReadOnly true; Plan EQU "Fast" => Idle CurrentValue "Off"; ` +
			`Plan EQU "Slow", Plan EQU "Quiet" => Idle CurrentValue "On"`
		none      = "{map[] []} <nil>"
		byPlan    = "Idle is locked at Off while Plan is Fast;"
		undecided = "{map[] [Idle]} <nil>"
	)
	for name, c := range map[string]struct{ dependencies, settings, want string }{
		"only the locked setting":  {preset, "Idle=On", byPlan},
		"with its preset":          {preset, "Plan=Quiet Idle=On", none},
		"with Custom":              {preset, "Plan=Custom Idle=On", none},
		"only the preset":          {preset, "Plan=Slow", "{map[Idle:On] []} <nil>"},
		"a preset that changes it": {preset, "Plan=Slow Idle=Off", "Idle is locked at On while Plan is Slow;"},
		"a preset without a value": {preset, "Plan=Other Idle=On", undecided},
		"another setting":          {preset, "Turbo=Off Idle=Off", none},
		"a chain": {
			preset + `; Idle EQU "On" => Turbo ReadOnly true; Idle EQU "On" => Turbo CurrentValue "Off"`,
			"Plan=Slow", "{map[Idle:On Turbo:Off] []} <nil>",
		},
		"a cycle": {
			`Idle EQU "Off" => Turbo ReadOnly true; Turbo EQU "On" => Idle ReadOnly true`, "Cores=4", none,
		},
		"no term means OR":     {`Turbo EQU "Off", Plan EQU "Fast" => Idle ReadOnly true`, "Idle=On", byPlan},
		"AND":                  {`Turbo EQU "Off", Plan EQU "Fast" AND => Idle ReadOnly true`, "Idle=On", none},
		"AND in the first":     {`Turbo EQU "Off" AND, Plan EQU "Fast" => Idle ReadOnly true`, "Idle=On", none},
		"from left to right":   {`Cores EQU 8, Cores EQU 9 OR, Cores EQU 1 AND => Idle ReadOnly true`, "Idle=On", none},
		"greater":              {`Cores GTR 9 => Idle ReadOnly true`, "Cores=10 Idle=On", undecided},
		"at least":             {`Cores GEQ 8 => Idle ReadOnly true`, "Idle=On", "while Cores is 8;"},
		"less":                 {`Cores LSS 8 => Idle ReadOnly true`, "Idle=On", none},
		"at most":              {`Cores LEQ 8 => Idle ReadOnly true`, "Idle=On", "while Cores is 8;"},
		"a Boolean as a text":  {`Plan EQU "Fast" => Idle ReadOnly "true"`, "Idle=On", byPlan},
		"immutable":            {`Plan EQU "Fast" => Idle Immutable true`, "Idle=On", byPlan},
		"not unlocked":         {`Plan EQU "Custom" => Idle ReadOnly false`, "Idle=On", byPlan},
		"unlocked":             {`Plan EQU "Custom" => Idle ReadOnly false`, "Plan=Custom Idle=On", none},
		"grayed out":           {`Plan EQU "Fast" => Turbo GrayOut true`, "Turbo=Off", none},
		"by a missing setting": {`Tpm NEQ "On" => Idle ReadOnly true`, "Idle=On", none},
		"by itself":            {`Idle EQU "On" => Idle ReadOnly true`, "Idle=On", none},
	} {
		var dependencies []string
		for text := range strings.SplitSeq(c.dependencies, "; ") {
			dependencies = append(dependencies, dependencyOf(text))
		}
		var f registryFile
		err := json.Unmarshal(fmt.Appendf(nil, `{"RegistryEntries": {"Dependencies": [%s],
			"Attributes": [{"AttributeName": "Idle", "ReadOnly": true}]}}`, strings.Join(dependencies, ",")), &f)
		if err != nil {
			t.Fatal(err)
		}
		want := map[string]string{}
		for setting := range strings.FieldsSeq(c.settings) {
			name, value, _ := strings.Cut(setting, "=")
			want[name] = value
		}
		if got := fmt.Sprint(f.registryFor(present).EffectsOf(present, want)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
