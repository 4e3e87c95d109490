package overlay

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestWhichTemplatesReadSecrets(t *testing.T) {
	for template, want := range map[string]bool{
		`{{ Secret "/k" }}`:                         true,
		"{{- Include `/k` | upper -}}":              true,
		`{{ "/k" | Include }}`:                      true,
		`{{ IncludeBlock "/k" "}}" }}`:              true,
		`{{ print "}}" '"' (Include "/k") }}`:       true,
		`{{ Include (print "/k/" .Id) }}`:           true,
		`{{ SSHHostKey "ed25519" }}`:                true,
		`{{ $.Ipmi.Password }}`:                     true,
		`{{ .Shadow }}`:                             true,
		`{{ .Passwd }}{{ SSHHostPublicKey "rsa" }}`: false,
		`{{ IncludeFrom .ImageName "/k" }}`:         false,
		`{{ Include "/etc/group" }}`:                false,
		`{{ Secret "/root/id.pub" }}`:               false,
		`Include /etc/ssh/*.conf {{ .Id }} Secret`:  false,
		`{{/* Secret "/k" */}}{{ "Include" }}`:      false,
		`{{ .Tags.Secret }}{{ $Include := 1 }}{{`:   false,
	} {
		if got := SecretUseOf(fleet.OverlayFile{Path: "/f.ww"}, []byte(template)).Any(); got != want {
			t.Errorf("%s: got %t, want %t", template, got, want)
		}
	}
}

func TestWhichTemplatesWriteAPasswordWithoutNamingIt(t *testing.T) {
	for want, templates := range map[bool][]string{
		true: {
			`{{ .Ipmi }}`, `{{ .Ipmi | toJson }}`, `{{ toYaml $.ThisNode }}`, `{{ printf "%v" .AllNodes }}`, `{{ . }}`,
			`{{ toJson (index .AllNodes 0).Ipmi }}`, `{{ upper (toJson .Node) }}`, `{{ with .Ipmi }}{{ . }}{{ end }}`,
			`{{ range $i, $n := .AllNodes }}{{ if $i }}{{ toJson $n }}{{ end }}{{ end }}`,
			`{{ $text := toJson .Ipmi }}{{ $text }}`, `{{ with .Rack }}{{ else }}{{ . }}{{ end }}`,
			`{{ define "a" }}{{ toJson . }}{{ end }}{{ template "a" .Ipmi }}`, `{{ print (len .Tags) .Ipmi }}`,
		},
		false: {
			`{{ .Ipmi.Ipaddr }}`, `{{ toJson .Ipmi.Tags }}`, `{{ if .Ipmi }}{{ .ThisNode.Ipmi.UserName }}{{ end }}`,
			`{{ with .Ipmi }}{{ with .Ipaddr }}{{ . }}{{ end }}{{ end }}`, `{{ len .AllNodes }} {{ .AllNodes | len }}`,
			`{{ (index .AllNodes 0).Id }}`, `{{ range $i, $n := .AllNodes }}{{ $i }} {{ $n.Id }}{{ end }}`,
			`{{ range .Profiles }}{{ if . }}{{ else if $.Rack }}{{ end }}{{ . }}{{ end }}`, `{{ .Tags.Node }}`,
			`{{ define "a" }}{{ .Id }}{{ end }}{{ template "a" . }}`, `{{ $n := .ThisNode }}{{ $n.Rack }}`,
			`{{ define "a" }}{{ . }}{{ end }}{{ template "a" .Id }}`, `{{ "a.Ipmi" }}{{/* .Ipmi */}}`,
			`{{ end }}{{ else }}{{ ) }}{{ template }}{{ define }}{{ = }}{{}}`,
		},
	} {
		for _, template := range templates {
			if got := SecretUseOf(fleet.OverlayFile{Path: "/f.ww"}, []byte(template)).Any(); got != want {
				t.Errorf("%s: got %t, want %t", template, got, want)
			}
		}
	}
}

func TestWhichPathsArePublic(t *testing.T) {
	for at, want := range map[string]bool{
		"/etc/ssh/ssh_known_hosts": true, "/home/mia/.ssh/authorized_keys2": true, "authorized_keys": true,
		"/etc/ssh/authorized_keys.d/mia": true, "/etc/ssh/mia.authorized_keys": true, "/etc/ca.pub": true,
		"/etc/known_hosts_token": false, "/etc/unknown_hosts": false, "/etc/authorized_keys_ldap/password": false,
	} {
		if got := isPublic(at); got != want {
			t.Errorf("%s: got %t, want %t", at, got, want)
		}
	}
}

// The templates are as any release may have stored them.
func TestModesOfStoredTemplatesWithSecrets(t *testing.T) {
	const secret, include = `{{ Secret "banner" }}`, `{{ Include "banner" }}`
	const pair = `{{ file "/k" }}` + secret + `{{ file "/k.pub" }}x{{ file "/etc/passwd" }}x`
	for name, c := range map[string]struct {
		path, template, warewulf string
		mode                     fleet.Permissions
		want                     string // the modes, and whether the status names the template
	}{
		"Secret":                  {path: "/k.ww", template: secret, want: "0600"},
		"Secret with a mode":      {path: "/k.ww", template: secret, mode: 0o644, want: "0644"},
		"Secret in a program":     {path: "/k.ww", template: secret, mode: 0o755, want: "0755 named"},
		"Include":                 {path: "/k.ww", template: include, want: "0644 named"},
		"Include with a mode":     {path: "/k.ww", template: include, mode: 0o644, want: "0644"},
		"Include in root's home":  {path: "/root/k.ww", template: include, want: "0644"},
		"a whole BMC":             {path: "/k.ww", template: `{{ toJson .Ipmi }}`, want: "0644 named"},
		"a whole node":            {path: "/k.ww", template: `{{ toJson .ThisNode }}`, want: "0644 named"},
		"all nodes":               {path: "/k.ww", template: `{{ toJson .AllNodes }}`, want: "0644 named"},
		"an account file":         {path: "/etc/group.ww", template: secret, want: "0644"},
		"public keys":             {path: "/etc/ssh/authorized_keys/mia.ww", template: secret, want: "0644"},
		"from Warewulf":           {path: "/k.ww", template: include, warewulf: "4.6", mode: 0o644, want: "0644 named"},
		"confirmed as harmless":   {path: "/k.ww", template: include, warewulf: "4.6", mode: 0o444, want: "0444"},
		"several files":           {path: "/k.ww", template: pair, want: "0644 0600 0644"},
		"several, stored private": {path: "/k.ww", template: pair, mode: 0o600, want: "0644 0600 0644"},
		"several with a mode":     {path: "/k.ww", template: pair, mode: 0o400, want: "0400 0400 0400"},
		"a secret not reached":    {path: "/k.ww", template: `x{{ if false }}` + include + `{{ end }}`, want: "0644"},
	} {
		s := newSite(t, map[string]string{c.path: c.template})
		o, _ := s.State.Overlay("site")
		o.Files, o.Warewulf = slices.Clone(o.Files), c.warewulf
		o.Files[0].Mode = c.mode
		r := NewRenderer()
		r.SetSite(after(t, s, fleet.Put(o)))
		rendered, err := r.Render("n1", fleet.ImageRef{})
		failures, checkErr := r.Check("n1", nil)
		var got []string
		for _, f := range rendered.Files {
			if f.Overlay == "site" {
				got = append(got, fmt.Sprint(f.Mode))
			}
		}
		if slices.ContainsFunc(failures, func(f *Failure) bool { return f.Exposes }) {
			got = append(got, "named")
		}
		if strings.Join(got, " ") != c.want || err != nil || checkErr != nil {
			t.Errorf("%s: got %v, %v, %v; want %s", name, got, err, checkErr, c.want)
		}
	}
}
