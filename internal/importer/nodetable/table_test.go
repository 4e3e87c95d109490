package nodetable

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
)

func format(nodes []Node) string {
	var all []string
	for _, n := range nodes {
		text := n.Name
		for _, f := range n.Fields {
			text += " " + strings.TrimPrefix(f.Path, "interfaces.default.") + "=" + f.Value
		}
		all = append(all, text)
	}
	return strings.Join(all, "; ")
}

// warns reports whether a warning has a text; for "", whether there is no warning.
func warns(inv Inventory, text string) bool {
	return strings.Contains(inv.Warnings.Error(), text) && (text != "" || len(inv.Warnings) == 0)
}

func parse(text string, columns ...string) (Inventory, error) {
	return ParseTable(config.File{Name: "f", Data: []byte(text)}, TableOptions{Columns: columns})
}

const (
	head  = "name,mac,ip\n"
	row1  = "n1,52:54:00:00:00:01,10.1.0.11\n"
	row2  = "n2,52:54:00:00:00:02,10.1.0.12\n"
	clean = head + row1 + row2

	cleanNodes = "n1 mac=52:54:00:00:00:01 ip=10.1.0.11; n2 mac=52:54:00:00:00:02 ip=10.1.0.12"
)

func TestListsOfNamesHaveAnySeparator(t *testing.T) {
	for text, want := range map[string]string{
		"name,groups\nn1,\"compute,rack1\"\n":       "n1 groups=compute rack1",
		"name,profiles\nn1,\"default, gpu\"\n":      "n1 profiles=default gpu",
		"name,system_overlays\nn1,slurm;munge\n":    "n1 system_overlays=slurm munge",
		"name,interfaces.default.aliases\nn1,a|b\n": "n1 aliases=a b",
		"name;kernel_args\nn1;console=ttyS0,9600\n": "n1 kernel_args=console=ttyS0,9600",
	} {
		if inv, err := parse(text); err != nil || format(inv.Nodes) != want {
			t.Errorf("%q: got %q, %v, want %q", text, format(inv.Nodes), err, want)
		}
	}
}

func TestTablesAsPeopleSaveThem(t *testing.T) {
	replace := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(clean) }
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(replace(",", "\t", "\n", "\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	for about, c := range map[string]struct{ file, warning string }{
		"clean":      {clean, ""},
		"semicolons": {"\ufeff" + replace(",", ";"), ""},
		"bars":       {replace(",", " | "), ""},
		"a Markdown table": {"|name|mac|ip|\n|---|---|---|\n" + strings.ReplaceAll(","+row1+","+row2, ",", "|"),
			"has 4 cells"},
		"Unicode text of Excel": {wide, ""},
		"line ends of a Mac":    {replace("\n", "\r"), ""},
		"a hint for Excel":      {"sep=;\n" + replace(",", ";"), ""},
		"quotes":                {`"` + strings.TrimSuffix(replace(",", `", "`, "\n", "\"\n\""), `"`), ""},
		"invisible characters":  {replace(",", "\u00a0,\u200b"), ""},
		"capitals":              {"Name,MAC,IP\n" + row1 + row2, ""},
		"headings of a vendor":  {"Host Name,\"NIC1 MAC\nAddress\",IP-Address *\n" + row1 + row2, ""},
		"headings of Omnia":     {"HOSTNAME,ADMIN_MAC,ADMIN_IP\n" + row1 + row2, ""},
		"a title": {"Delivery 4711,,\nName,ACME,\n\n" + clean,
			"f:1:1: the row is skipped, since it is above the header (and 1"},
		"a title like a group": {"IPMI,,\n" + clean, "above the header"},
		"a title with commas":  {"Delivery, March, 4711\n" + replace(",", ";"), "above the header"},
		"a title with a quote": {"19\" racks\n" + clean, "above the header"},
		"a fence of Markdown":  {"```\n" + clean + "```\n", ""},
		"a long preamble":      {strings.Repeat("# text\n", 2*maxTitleRows) + clean, ""},
		"empty rows":           {"\n,,\n" + head + row1 + " \n,,\n" + row2 + ",,\n\"\",,", ""},
		"comments":             {"# name,mac,ip,rack\n# a \"quote\n" + head + row1 + "# the rest\n" + row2, ""},
		"a node commented out": {clean + "#n3,52:54:00:00:00:03,10.1.0.13\n",
			"f:4:1: the row is skipped, since it begins with #"},
		"a header with #":         {"# " + clean, ""},
		"running numbers":         {"#," + head + "1," + row1 + "2," + row2, `column "#" is skipped`},
		"running numbers with #":  {"No.," + head + "#1," + row1 + "#2," + row2, "is read as node n1"},
		"numbers called nodes":    {"Node,Hostname,mac,ip\n1," + row1 + "2," + row2, "since column B is name"},
		"a column without a name": {"," + head + "0," + row1 + "1," + row2, "column A has no heading"},
		"a misspelled column":     {replace("ip\n", "ip,kernel_arg\n", "\n", ",x\n"), "--column D=kernel_args"},
		"the type of a machine":   {replace("ip\n", "ip,Type\n", "\n", ",R650\n"), `column "Type" is skipped`},
		"a separator at the ends": {head + strings.ReplaceAll(row1+row2, "\n", ",\n"), ""},
		"a header on each page":   {head + row1 + head + row2, "it repeats the header"},
		"captions":                {head + "Rack 7,,\n" + row1 + "Spares,,\n" + row2, "a caption or a remark (and 1"},
		"a total":                 {clean + "Total,2,\n", "it is a total"},
		"names in capitals":       {replace("n1", "N1", "n2", "N2"), `f:2:1: name: "N1" is read as n1 (and 1 more like it)`},
		"names with a domain":     {replace("n1", "n1.cluster.example."), `"n1.cluster.example." is read as n1`},
		"full-width digits":       {replace("10.1.0.11", "１０.1.0.11"), "is read as 10.1.0.11"},
		"text formulas":           {replace("10.1.0.11", `="10.1.0.11"`), ""},
		"Windows-1252":            {"# Gr\xf6\xdfe\n" + clean, "line 1 is not UTF-8 and was read as Windows-1252"},
	} {
		got, err := parse(c.file)
		if err != nil || format(got.Nodes) != cleanNodes || !warns(got, c.warning) {
			t.Errorf("%s: got %s, error %v, warnings %q; want the warning %q", about, format(got.Nodes), err, got.Warnings,
				c.warning)
		}
	}
}

func TestColumnsAndValues(t *testing.T) {
	for about, c := range map[string]struct {
		file    string
		columns []string
		want    string
	}{
		"fields of Samara and Warewulf": {
			"name,ipaddr,interfaces.ib0.ip,image,kernel.args,tags.Owner,ipmi.password,onboot,type\n" +
				`n2,10.0.0.2,10.9.0.2,debian:2,"quiet a=b","ops, east",canary,no,bond` + "\nn1,,,,,,,,\n", nil,
			"n2 ip=10.0.0.2 interfaces.ib0.ip=10.9.0.2 image=debian:2 kernel_args=quiet a=b tags.Owner=ops, east " +
				"bmc.password=canary onboot=no type=bond; n1",
		},
		"a delivery note": {
			"Hostname,BMC IP,iDRAC MAC,User (IPMI),iLO Password,Serial Number,IB IP,Rack\n" +
				"n1,10.7.0.1,x,root,pw,S1,10.2.0.1,Rack 7", nil,
			"n1 bmc.address=10.7.0.1 bmc.user=root bmc.password=pw tags.serial=S1 interfaces.ib0.ip=10.2.0.1 rack=rack-7",
		},
		"groups above the headings": {"Name,BMC,,\n,IP,MAC,User\nn1,10.7.0.1,52:54:00:00:00:01,root", nil,
			"n1 bmc.address=10.7.0.1 bmc.user=root"},
		"a comment with #": {"comment,name\n#1 in rack,n1\n# spare, maybe\nx,n2", nil,
			"n1 comment=#1 in rack; n2 comment=x"},
		"a rack commented out":     {"rack,name\n#r1,n1\nr1,n2", nil, "n2 rack=r1"},
		"empty cells between tabs": {"name\track\tcomment\nn1\t\tx", nil, "n1 comment=x"},
		"no value yet":             {"name,mac,rack,comment\nn1,N/A,TBD,-", nil, "n1 comment=-"},
		"a comment of two lines":   {"name,comment\nn1,\"a\n#b\"", nil, "n1 comment=a #b"},
		"a short row":              {"name,rack,comment\nn1,r1", nil, "n1 rack=r1"},
		"what is no date": {"name,switch_port,rack,comment\ndec-01,1/1/12,may-12,2024-02-01", nil,
			"dec-01 switch_port=1/1/12 rack=may-12 comment=2024-02-01"},
		"switch and port": {"name,Switch,Switch Port\nn1,sw1,7\nn2,sw2,sw2:7\nn3,,8\nn4,sw1,", nil,
			"n1 switch_port=sw1:7; n2 switch_port=sw2:7; n3 switch_port=8; n4"},
		"a switch without ports": {"name,Switch\nn1,sw1", nil, "n1"},
		"a file for wwctl node import": {
			"nodename,net.default.hwaddr,net.ib0.ipaddr,discoverable\nn1,52:54:00:00:00:01,10.2.0.1,false", nil,
			"n1 mac=52:54:00:00:00:01 interfaces.ib0.ip=10.2.0.1"},
		"a number of pandas": {"name,mtu\nn1,9000.0", nil, "n1 mtu=9000"},
		"mapped by heading":  {"Gerät,Ort,IP\nn1,r1,x", []string{"gerät=name", "Ort=rack", "IP=skip"}, "n1 rack=r1"},
		"mapped by letter": {"name,IP,IP\nn1,10.1.0.1,10.7.0.1", []string{"C=bmc.address"},
			"n1 ip=10.1.0.1 bmc.address=10.7.0.1"},
		"mapped over a known one": {"name,Label\nx,n1", []string{"Label=name"}, "n1"},
		"no header":               {"n1;r1\nn2;r2", []string{"A=name", "B=rack"}, "n1 rack=r1; n2 rack=r2"},
	} {
		if got, err := parse(c.file, c.columns...); err != nil || format(got.Nodes) != c.want {
			t.Errorf("%s: got %s, %v; want %s", about, format(got.Nodes), err, c.want)
		}
	}
}

func TestMACsAsVendorsWriteThem(t *testing.T) {
	for _, text := range []string{"00-25-90-AB-0C-EF", "002590AB0CEF", "0025.90ab.0cef", "0025-90ab-0cef", "002590-ab0cef",
		"00 25 90 AB 0C EF", "00.25.90.ab.0c.ef", "0x002590ab0cef", "'002590AB0CEF", "0:25:90:ab:c:ef", "00–25–90–ab–0c–ef"} {
		got, err := parse("name,mac\nn1," + text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if mac, _ := fleet.ParseMAC(got.Nodes[0].Fields[0].Value); mac.String() != "00:25:90:ab:0c:ef" {
			t.Errorf("%s is read as %s", text, mac)
		}
	}
}

func TestFaultyTableNamesLineAndCause(t *testing.T) {
	const mac = "f:2:4: interfaces.default.mac: "
	for about, c := range map[string]struct{ file, want string }{
		"nothing":            {"", "f: it is empty; want a row with the names of columns"},
		"no header":          {row1, "f: no row has the names of columns"},
		"no names":           {"rack\nr1\n", "f:1:1: want a column with the names of nodes"},
		"an old workbook":    {"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "f: it is an old or encrypted office document"},
		"a column twice":     {"name,mac,hwaddr\n", "f:1:10: hwaddr: two columns for one field: B and C are both"},
		"an invalid address": {"name,mac\nn1,52\n", mac + "invalid MAC address"},
		"a digit missing":    {"name,mac\nn1,52:54:00:12:34:5\n", mac + "invalid MAC address"},
		"two addresses":      {"name,mac\nn1,525400000001 525400000002\n", mac + "the cell has several addresses"},
		"a rounded address": {"name,mac\nn1,5.25E+11\n",
			mac + `a spreadsheet took "5.25E+11" for a number and rounded it`},
		"a decimal comma":  {"name;mac\nn1;5,25E+11\n", mac + `a spreadsheet took "5,25E+11" for a number`},
		"lost zeros":       {"name,mac\nn1,2590123456\n", mac + `"2590123456" has 10 of 12 digits`},
		"a rounded serial": {"name,S/N\nn1,1.23457E+15\n", "f:2:4: tags.serial: a spreadsheet took"},
		"a port as a date": {"name,switch_port\nn1,01/02/2024\n",
			`f:2:4: switch_port: a spreadsheet took "01/02/2024" for a date`},
		"a rack as a date":     {"name,rack\nn1,1-Feb\n", `f:2:4: rack: a spreadsheet took "1-Feb" for a date`},
		"a name as a date":     {"name\nMar-01\n", `f:2:1: name: a spreadsheet took "Mar-01" for a date`},
		"an IP as a number":    {"name,ip\nn1,10100100101\n", "f:2:4: interfaces.default.ip: a spreadsheet took the address"},
		"a failed formula":     {"name,rack\n#REF!,r1\n", `f:2:1: name: "#REF!" is the error code of a formula`},
		"an ambiguous number":  {"name,mtu\nn1,9.000\n", `f:2:4: interfaces.default.mtu: invalid number "9.000"`},
		"a bad name":           {"name,rack\nn_1,\n", "f:2:1: name: invalid node name"},
		"an address as a name": {"name\n10.1.0.11\n", "f:2:1: name: invalid node name"},
		"numbers as names":     {"Node,rack\n1,r1\n", "f:2:1: name: 1 is a number"},
		"no name":              {"name,rack\n,r1\n", "f:2:1: name: the row has values but no name"},
		"a node twice":         {"name\nn1\nN1.example\n", "f:3:1: name: node n1 is in line 2 already"},
		"a cell too many":      {"name\nn1,x\n", "f:2:1: the row has 2 cells and the header 1"},
		"a shifted cell":       {"name,comment,rack\nn1,a,b,\nn2,,\n", "f:2:1: the row has 4 cells and the header 3"},
		"another separator":    {head + "n1 52:54:00:00:00:01\n", "f:2:1: name: invalid node name"},
		"a quote too many":     {"name\n\"n1\nn2\n", "f:2:1: a quote is not closed"},
		"two tables":           {"name,rack\nn1,r1\nrack,name\nr1,n2\n", "f:3:1: another header"},
		"an endless row":       {"name\n" + strings.Repeat("a,", maxRecord), "f:2:1: the row has more than 256 KiB"},
	} {
		_, err := parse(c.file)
		if !errors.Is(err, fleet.ErrInvalid) || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: got %.300v, want %s…", about, err, c.want)
		}
	}
}

func TestDittoMarksHideNoRowSilently(t *testing.T) {
	const rows, want = "n1,\",canary\nn2,\",canary\n", "f:2:1: a quote makes the next line a part of a cell"
	if got, err := parse("name,Model,Owner\n" + rows); err != nil || !warns(got, want) {
		t.Errorf("got %q, %v; want the warning %q", got.Warnings, err, want)
	}
	if _, err := parse("name,comment,bmc.password\n" + rows); err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("with passwords: got %v, want %s…", err, want)
	}
	if got, err := parse("name,comment,bmc.password\nn1,\"a,\nb\",canary\n"); err != nil || warns(got, want) {
		t.Errorf("a comment of two lines: got %q, %v", got.Warnings, err)
	}
}

func TestFaultyMapping(t *testing.T) {
	for column, want := range map[string]string{
		"mac":        "want COLUMN=FIELD",
		"mac=rak":    "nodes have no such field; want skip, or a field such as rack",
		"Label=rack": `the header has no column "Label"`,
		"Z=rack":     `the header has no column "Z"`,
	} {
		if _, err := parse(clean, column); !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("--column %s: got %v, want %s", column, err, want)
		}
	}
}

func TestNoMessageHasAPassword(t *testing.T) {
	for _, c := range []struct{ file, password string }{
		{"name,mac,BMC Password\nn1,canary\n", "canary"},
		{"name,BMC Password,mac\nn1,can,ary,\nn2,,\n", "ary"},
		{"name,BMC Password\nn1,\"canary\"x\n", "canary"},
		{"name,BMC Password\nn1,1.2345E+11\n", "1.2345"},
		{"name,Password\nn1,canary\n", "canary"},
		{"Password for all: canary\nname\nn1\n", "canary"},
		{"n1,root,canary\n", "canary"},
	} {
		got, err := parse(c.file)
		if text := fmt.Sprint(err, got.Warnings, got.Columns, got.Nodes); strings.Contains(text, c.password) {
			t.Errorf("%q: %s", c.file, text)
		}
	}
}

func TestEveryFieldCanBeAColumn(t *testing.T) {
	for _, f := range fleet.Fields() {
		for _, pattern := range []string{f.Path, f.Warewulf} {
			if pattern != f.Path && strings.Count(pattern, "*") > 1 {
				continue // such as tags of interfaces, which have their path
			}
			if heading := strings.ReplaceAll(pattern, "*", "default"); heading != "" {
				if path, _ := fieldOf(heading); path != strings.ReplaceAll(f.Path, "*", "default") {
					t.Errorf("column %s is field %q, want %s", heading, path, f.Path)
				}
			}
		}
	}
}

func FuzzTables(f *testing.F) {
	f.Add([]byte("name,mac,tags.x,resources.y\nn1,52:54:00:00:00:01,a,{}\n"))
	f.Add([]byte("sep=;\n;BMC\n#;Hostname;IP\n#1;\"N1\";-\nTotal\n"))
	f.Add([]byte("10.1.0.2 n1 n1-bmc\n10.0.1.1 n1-ipmi\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		hosts, _ := ParseHosts(config.File{Name: "f", Data: data}, cluster())
		table, _ := parse(string(data))
		mapped, _ := parse(string(data), "B=name")
		for _, nodes := range [][]Node{hosts.Nodes, table.Nodes, mapped.Nodes} {
			for _, n := range nodes {
				if err := fleet.CheckName("node", n.Name); err != nil {
					t.Error(err)
				}
			}
		}
	})
}
