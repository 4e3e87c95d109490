package xcat

import (
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

// expansions has the values that xCAT's transRegexAttrs gives in Perl 5.
var expansions = []struct{ node, given, want string }{
	{"n1", `10.0.0.1`, "10.0.0.1"},
	{"n1", `/install/netboot`, "/install/netboot"},
	{"n1", `/\z/-bmc/`, "n1-bmc"},
	{"n1", `/\Z/-bmc/`, "n1-bmc"},
	{"node12", `/node/bmc/`, "bmc12"},
	{"node12", `/gpu/bmc/`, "node12"},
	{"node12", `/(\d+)/b$1/`, "nodeb$1"},
	{"node12", `|^node|bmc-|`, "bmc-12"},
	{"n1", `|.*||`, ""},
	{"n007", `|n(\d+)|10.0.0.($1+0)|`, "10.0.0.7"},
	{"n007", `|n(\d+)|bmc($1)|`, "bmc007"},
	{"n010", `|n(\d+)|($1+010)|`, "18"},
	{"n007", `/\z/-bmc/`, "n007-bmc"},
	{"n007", `|sw(sprintf('%02d',($1-1)/40+1))|`, "sw01"},
	{"n300", `|\D+(\d+)|10.0.(($1-1)/254).(($1-1)%254+1)|`, "10.0.1.46"},
	{"n0", `|\D+(\d+)|(($1-7)/2),(($1-7)%2)|`, "-3,-1"},
	{"r02n07", `|10.($1).0.($2*2)|`, "10.2.0.14"},
	{"r10n00-ib", `|($1).($2)|`, "10.0"},
	{"n15", `|\D+(\d+)|sw(sprintf('%02d',($1-1)/14+1))|`, "sw02"},
	{"n171", `|n(\d+)|(sprintf("%02x:%-3s:%X%%", $1, 'a', 255))|`, "ab:a  :FF%"},
	{"n3", `|n(\d+)|(2**$1 + (1<<$1) - -1 * ($1&1))|`, "17"},
	{"n3", `|n(\d+)|($1 > 2 ? "hi${1}x" : 'lo')($1 eq '3' && 'y' . $1)|`, "hi3xy3"},
	{"Gpu12", `|(\D+)(\d+)|(lc($1))-(uc(substr($1,-2)))-(length($2))-(chr(ord('a')+hex($2)))|`, "gpu-PU-2-s"},
	{"b7", `|(.)(\d)|(a2idx($1)).(a2zidx($1)).(mknum($1.$2))|`, "2.1.153"},
	{"r2c3n4", `|(dim2idx($1,8,$2,12,$3))|`, "124"},
	{"n9", `|(skip($1,'2:2,7')),(skip(3,'2:2'))|`, "6,-1"},
	{"n300", `|n(\d+)|(ipadd(10,2,0,10,$1,1,1))|`, "10.2.1.56"},
	{"n5", `|n(\d+)|ib0!10.3.0.($1)|fd00::($1)|`, "ib0!10.3.0.5|fd00::5"},
}

func TestExpressions(t *testing.T) {
	for _, c := range expansions {
		if got, err := (expander{}).expand(c.node, c.given); got != c.want || err != nil {
			t.Errorf("%s for %s: got %q, %v, want %q", c.given, c.node, got, err, c.want)
		}
	}
}

func TestExpressionsThatAreNotExpanded(t *testing.T) {
	for given, want := range map[string]string{
		`|(system('true'))|`:                    "other Perl",
		"|(`true`)|":                            "other Perl",
		`|(1 while 1)|`:                         "other Perl",
		`|('a' x 999999999)|`:                   "other Perl",
		`|("@{[1]}")|`:                          "other Perl",
		`|($1/2.5)|`:                            "other Perl",
		`|($1+1|`:                               "other Perl",
		`|($1/0)|`:                              "divides by zero",
		`|(ipadd(1,1,1,1,1,255,1))|`:            "divides by zero",
		`|(sprintf('%999999999d',1))|`:          "conversion",
		`|(\d+)|($1)|`:                          "only a part",
		`|n(?=1).|x|`:                           "its pattern has",
		"|" + strings.Repeat("(", 100) + "|":    "nested too deeply",
		"|(" + strings.Repeat("!", 100) + "1)|": "nested too deeply",
		"|" + strings.Repeat("(sprintf('%99d',1))", 50) + "|": "longer than",
	} {
		if got, err := (expander{}).expand("n1", given); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, %v, want an error with %q", given, got, err, want)
		}
	}
}

func FuzzExpression(f *testing.F) {
	for _, c := range expansions {
		f.Add(c.node, c.given)
	}
	f.Fuzz(func(t *testing.T, node, text string) {
		got, err := expander{}.expand(node, text)
		if !isExpression(text) && (got != text || err != nil) {
			t.Errorf("%q is no expression, but gives %q, %v", text, got, err)
		}
		if len(got) > len(node)+len(text)+maxExpression {
			t.Errorf("%q gives %d bytes", text, len(got))
		}
	})
}

// nodeRanges has ranges of a site with the nodes of newRangeExpander.
var nodeRanges = map[string]string{
	"n1,n3":               "n[1,3]",
	"n[08-10,15]":         "n[08-10,15]",
	"n[1:3]-ib":           "n[1-3]-ib",
	"r[1-2]n[1-2]":        "r1n1,r1n2,r2n1,r2n2",
	"n9-n11":              "n[9-11]",
	"n001:n003":           "n[001-003]",
	"c-1-a-c-3-a":         "c-[1-3]-a",
	"login-1":             "login-1",
	"r1-n2":               "r1-n2",
	"n08+3":               "n[08-11]",
	"1-3,7":               "node[1-3,7]",
	"n[1-5],-n2,-n[4-9]":  "n[1,3]",
	"-a1,left":            "a2",
	"left@right":          "a2",
	"(left,right),-(a2)":  "a[1,3]",
	"/a[13]":              "a[1,3]",
	"n[1-2],n[2-3],right": "a[2-3],n[1-3]",
}

func newRangeExpander() *rangeExpander {
	return &rangeExpander{
		nodes:   objects{"a1": {}, "a2": {}, "a3": {}},
		members: map[string][]string{"left": {"a1", "a2"}, "right": {"a2", "a3"}},
		budget:  1000,
	}
}

func TestNodeRanges(t *testing.T) {
	for given, folded := range nodeRanges {
		want, err := hostlist.Expand(folded)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := newRangeExpander().expand(given); !slices.Equal(got, want) || err != nil {
			t.Errorf("%s: got %v, %v, want %v", given, got, err, want)
		}
	}
	for _, given := range []string{"n[1-1001]", "n[5-1]", "n[a-c]", "^nodes.txt", "nodetype.os==rocky9", "n1+999999999"} {
		if got, err := newRangeExpander().expand(given); err == nil {
			t.Errorf("%s: got %v, want an error", given, got)
		}
	}
}

func FuzzNodeRange(f *testing.F) {
	for given := range nodeRanges {
		f.Add(given)
	}
	f.Fuzz(func(t *testing.T, text string) {
		x := newRangeExpander()
		limit := x.budget + len(x.nodes) + len(text)
		if names, _ := x.expand(text); len(names) > limit {
			t.Errorf("%q gives %d names", text, len(names))
		}
	})
}
