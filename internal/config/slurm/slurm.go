// Package slurm reads the tags and the hardware of nodes and the resource slurm, and writes slurm.conf and gres.conf.
package slurm

import (
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// Settings are the parameters of the resource slurm.
type Settings struct {
	Warnings []string

	cluster    parameters            // one for each line, sorted by name
	partitions map[string]parameters // by the name of the partition

	defaultMemory bool // a line NodeName=DEFAULT has RealMemory
}

// WithIPv6 returns s with the parameter without which Slurm neither listens on IPv6 nor looks up such addresses.
func (s Settings) WithIPv6() Settings {
	const name, enable = "CommunicationParameters", "EnableIPv6"
	s.cluster = slices.Clone(s.cluster)
	at := slices.IndexFunc(s.cluster, func(p parameter) bool { return p.is(name) })
	if at < 0 {
		s.cluster = append(s.cluster, parameter{name, enable})
	} else if own := s.cluster[at].value; !strings.Contains(strings.ToLower(own), strings.ToLower(enable)) {
		s.cluster[at].value = strings.Join(append(tagvalue.Words(strings.Trim(own, `"`)), enable), ",")
	}
	return s
}

// ParseSettings reads the resource slurm for the overlays of a version.
func ParseSettings(resource fleet.Resource, version int) (Settings, tagvalue.Faults) {
	p := settingsParser{Reader: tagvalue.Reader{Field: "resources.slurm", Version: version}}
	p.partitions = map[string]parameters{}
	values := p.object(resource.Value(), `{"ClusterName": "blue", "partitions": {"main": "Default=YES MaxTime=60"}}`)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name == "partitions" {
			p.readPartitions(values[name])
		} else {
			p.readCluster(name, values[name])
		}
	}
	return p.Settings, p.Faults
}

type settingsParser struct {
	tagvalue.Reader
	Settings
}

func (p *settingsParser) object(v any, example string) map[string]any {
	values, ok := v.(map[string]any)
	if !ok && v != nil {
		p.Fail("%s is no map; want one such as %s", tagvalue.Quote(v), example)
	}
	return values
}

// texts returns the items of a value that is a list, or the value itself. Null and "" are no items.
func (p *settingsParser) texts(name string, v any) (all []string) {
	if !parameterName.MatchString(name) {
		p.Fail("%.80q is no name of a parameter; want one such as ClusterName or MaxTime", name)
		return nil
	}
	items, isList := v.([]any)
	if !isList {
		items = []any{v}
	}
	for _, item := range items {
		if text := tagvalue.Scalar(item); text != "" {
			all = append(all, text)
		} else if item != nil && item != "" {
			p.Fail("%s is %s; want a text, a number, or a list of them", name, tagvalue.Quote(v))
			return nil
		}
	}
	return all
}

func (p *settingsParser) check(v vocabulary, one parameter) {
	if unknown := v.check(&p.Reader, one); unknown != "" {
		p.Warnings = append(p.Warnings, p.Field+": "+unknown)
	}
}

// lineNames are the parameters that further ones follow on their line.
var lineNames = []string{"downnodes", "frontendname", "nodename", "nodeset", "partitionname", "poweraction"}

func (p *settingsParser) readCluster(name string, v any) {
	faults := len(p.Faults)
	texts := p.texts(name, v)
	// The template of version 1 takes its default for an empty value, also for 0.
	hasDefault := slices.ContainsFunc(defaults(), func(d parameter) bool { return d.name == name })
	switch _, isList := v.([]any); {
	case len(p.Faults) > faults:
	case isList, texts == nil && !hasDefault:
		p.FailAtVersion1("%s is %s; write one text", name, tagvalue.Quote(v))
	case hasDefault && v == int64(0):
		p.FailAtVersion1(`%s is the number 0; write "0"`, name)
	}
	if len(texts) > 1 && clusterVocabulary().kinds[strings.ToLower(name)] != "repeated" {
		texts = []string{strings.Join(texts, ",")}
	}
	for _, text := range texts {
		one := parameter{name, text}
		if slices.Contains(lineNames, strings.ToLower(name)) {
			line := parseLine(&p.Reader, name+"="+text)
			isDefault := strings.EqualFold(line.value("NodeName"), "DEFAULT")
			p.defaultMemory = p.defaultMemory || isDefault && line.has("RealMemory")
		} else {
			one.value = escape(&p.Reader, name, text)
		}
		p.check(clusterVocabulary(), one)
		p.cluster = append(p.cluster, one)
	}
}

func (p *settingsParser) readPartitions(v any) {
	partitions := p.object(v, `{"main": "Default=YES MaxTime=60"}`)
	for _, partition := range slices.Sorted(maps.Keys(partitions)) {
		if !partitionName.MatchString(partition) {
			p.Fail("%.80q cannot name a partition; want letters, digits, - _ and .", partition)
		}
		var line parameters
		if text, isText := partitions[partition].(string); isText {
			line = parseLine(&p.Reader, text)
		} else if values := p.object(partitions[partition], `{"MaxTime": 60}`); len(values) > 0 {
			p.FailAtVersion1(`the partition %s is %s; write one text such as "MaxTime=60"`, partition, tagvalue.Quote(values))
			for _, name := range slices.Sorted(maps.Keys(values)) {
				if texts := p.texts(name, values[name]); texts != nil {
					line = append(line, parameter{name, escape(&p.Reader, name, strings.Join(texts, ","))})
				}
			}
		}
		for _, one := range line {
			p.check(partitionVocabulary, one)
		}
		p.partitions[partition] = line
	}
}
