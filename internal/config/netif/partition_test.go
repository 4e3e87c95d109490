package netif

import (
	"strings"
	"testing"
)

func TestPartitionsGetTheirParentAndKey(t *testing.T) {
	for node, want := range map[string]string{
		"io device=ib0.8002":                           "on ib0 pkey=8002",
		"io device=mlx5_ib0.800a type=infiniband":      "on mlx5_ib0 pkey=800a",
		"io parent_device=ib0 pkey=0x2":                `"ib0.8002"`,
		"io parent_device=ib pkey=FFFF; ib device=ib1": `"ib1.ffff" [] via [] dns [] [] id 0 on ib pkey=ffff`,
		bond + "mode=1; a device=ib0.8002 master=b":    "on ib0 in b pkey=8002",
	} {
		c := Parse(nodeOf(t, 3, node))
		if got := describe(c); !strings.Contains(got, want) || len(c.Faults("netplan")) > 0 {
			t.Errorf("%s: got\n%sand the faults %q; want %q and none", node, got, c.Faults("netplan"), want)
		}
	}
}

// Earlier releases accepted most of these, so no fault may cost the node its files.
func TestWrongPartitionsAreRefused(t *testing.T) {
	for node, want := range map[string]string{
		"io device=ib0.8000":                               `io.tags.pkey: "8000" is no partition key`,
		"io device=ib0.2":                                  "at the end of the device ib0.2",
		"io device=ib0.80zz":                               `"80zz" is no partition key`,
		"io device=ib0.0002":                               "io.device: the kernel calls this partition ib0.8002",
		"io device=ib0.800A":                               "io.device: the kernel calls this partition ib0.800a",
		"io device=ib0.8002 pkey=0x8003":                   "io.device: the kernel calls this partition ib0.8003",
		"io parent_device=ib0 pkey=32770":                  `io.tags.pkey: "32770" is no partition key`,
		"io parent_device=ib0 pkey=0x10001":                "is no partition key",
		"io parent_device=ib0 pkey=$(id)":                  "is no partition key",
		"io type=infiniband parent_device=ib0 p_key=8002":  "did you mean pkey for the tag p_key?",
		"io type=infiniband pkey=8002":                     "io.tags.parent_device: partition \"io\" has no parent",
		"io parent_device=data pkey=8002; " + data:         `"data" is no InfiniBand port`,
		"io parent_device=ib0.8001 pkey=8002":              "is no InfiniBand port",
		"io parent_device=a$(id) pkey=8002":                "has no device",
		"io parent_device=ibP1p129s0f0 pkey=8002":          "at most 10 characters",
		"io device=ib0.8002; ib0 onboot=false":             "only while its port is up",
		"io device=ib0.8002; ib hwaddr=" + portAddress:     "may be the device of interface ib",
		"a device=ib0.8002; b parent_device=ib0 pkey=8002": "b.tags.pkey: interface a is the partition",
	} {
		faults := Parse(nodeOf(t, 3, node)).Faults("netplan")
		if len(faults) == 0 || !strings.Contains(faults[0].String(), want) {
			t.Errorf("%s: got the faults %q; want %q first", node, faults, want)
		}
		for _, f := range faults {
			if f.Severity != Doubt {
				t.Errorf("%s: %s has the severity %d", node, f, f.Severity)
			}
		}
	}
}
