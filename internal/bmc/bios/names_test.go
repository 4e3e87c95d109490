package bios

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestBootSettings(t *testing.T) {
	t.Parallel()
	for names, want := range map[string]bool{
		"SetBootOrderEn HddFailover PxeDev1EnDis HttpDev1Uri IscsiDev1Con1Port UrlBootFile Slot10NicBoot1 Ipv4Pxe " +
			"NetworkStack_00F3 SecureBootEnable_0122 TPM Tpm2Algorithm IntelTxt TXTSupport_0062 Sha256 " +
			"SHA256PCRBank_0065 Processors_TrustedExecutionTechnology StorageHierarchy_006B PreBootNetwork " +
			"PendingOperation#0069 StorageHierarchy#006B EndorsementHierarchy#006c SHA256#0065 IntelTXT#0072": true,
		"LogicalProc ProcSMT Hyper_Threading_ALL__F27F ProcAMDBoost QuietBoot_002D BootupNumLockState_002F " +
			"RedirAfterBoot SystemRecovery_RebootSystemOnNMI BroadcomNetXtreme_LinkSpeed Memory_ColdBootFast " +
			"QuietBoot#002E Hyper_Threading#F27F": false,
	} {
		for name := range strings.FieldsSeq(names) {
			if got := IsBootSetting(name); got != want {
				t.Errorf("IsBootSetting(%s) = %t", name, got)
			}
		}
	}
}

func TestSettingsOfOneMachineAreNotShown(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]bool{
		"SHA256SetupPasswordSalt= SgxEpoch0=0 SgxLePubKeyHash1=0 SystemServiceTag=A SerialNumber=A ServerAssetTag= " +
			"ServerName= IscsiInitiatorName= HttpDev1Ip= StationIp1=... Port1_LinkStatus=Connected " +
			"Adapter_A088C2000001__Slot15_Mode=On ClientUserName_0104= A=10.0.0.1 A=fe80::1 A=MAC(525400000001) " +
			"A=PXE-52:54:00:00:00:01 A=00112233-4455-6677-8899-aabbccddeeff A=5E884898DA28047151D0E56F8DC62927 " +
			"A=2026-01-01 A=https://user:word@host/ A=\x1b[2J =A A=" + strings.Repeat("x", 257) +
			" ClientUserName#0104= AssetTag#0010=A SystemDate#0001= Port_A088C2000001#0200=On": false,
		"SerialPortAddress=Com1 AssetTagProtection=Locked TpmChipId=A NetworkBootRetryCount=20 CporWayMask=4095 " +
			"ChannelHash=Auto MachineCheck=On TimeZone=Utc Limit=18446744073709551615 Empty=": true,
	} {
		for setting := range strings.FieldsSeq(settings) {
			if name, value, _ := strings.Cut(setting, "="); isShown(name, value) != want {
				t.Errorf("isShown(%q, %q) = %t", name, value, !want)
			}
		}
	}
}

func TestRegistryHasOnlySettingsAndWhatAlwaysHolds(t *testing.T) {
	t.Parallel()
	var f registryFile
	if err := json.Unmarshal([]byte(`{"RegistryEntries": {"Attributes": [
		{"AttributeName": "CStates", "Type": "Enumeration", "ReadOnly": true, "Value": [{"ValueName": "On"}]},
		{"AttributeName": "Bus", "Type": "Integer", "Immutable": true, "UpperBound": 18446744073709551615},
		{"AttributeName": "Delay", "Type": "Integer", "LowerBound": 0, "UpperBound": -1},
		{"AttributeName": "Version", "Type": "String", "ReadOnly": true},
		{"AttributeName": "Restore", "Type": "Boolean", "WriteOnly": true},
		{"AttributeName": "NullKey", "Type": "Password"},
		{"AttributeName": "SetupPassword", "Type": "Password", "WriteOnly": true},
		{"AttributeName": "Other", "Type": "Boolean"}
	], "Dependencies": [{"Dependency": {"MapToAttribute": "CStates", "MapToProperty": "ReadOnly", "MapToValue": true,
		"MapFrom": [{"MapFromAttribute": "Restore", "MapFromProperty": "CurrentValue", "MapFromValue": true}]
	}}]}}`), &f); err != nil {
		t.Fatal(err)
	}
	got, _ := json.Marshal(f.registryFor(map[string]string{
		"CStates": "Off", "Bus": "1", "Delay": "0", "Version": "1.2", "Restore": "false", "Unlisted": "x",
	}))
	want := `{"Bus":{"type":"Integer","read_only":true},` +
		`"CStates":{"type":"Enumeration","values":["On","Off"],"lock":{"when":[[{}]]}},` +
		`"Delay":{"type":"Integer","min":0},"NullKey":{"type":"Password"},"Unlisted":{}}`
	if string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzBIOSOfABMC(f *testing.F) {
	f.Add([]byte(`{"Attributes":{"A":"x","B":1,"C":true,"D":null,"Password":"p"}}`), []byte(`{"Attributes":{"A":"y"}}`),
		[]byte(`{"RegistryEntries":{"Attributes":[{"AttributeName":"B","Type":"Integer","UpperBound":-1}]}}`), "2")
	f.Fuzz(func(t *testing.T, first, second, registry []byte, value string) {
		var present, next biosResource
		var file registryFile
		_ = cmp.Or(json.Unmarshal(first, &present), json.Unmarshal(second, &next)) // what fits is used
		_ = json.Unmarshal(registry, &file)
		b := newBIOS(present, next)
		b.Registry = file.registryFor(b.Settings)
		for name, text := range b.ShownPending() {
			if !isPlainText(name) || !isPlainText(text) || fleet.IsSecretBIOSSetting(name) && text != "(hidden)" {
				t.Errorf("pending: %q=%q", name, text)
			}
		}
		for name, text := range b.Settings {
			_, _ = b.Registry.EffectsOf(b.Settings, map[string]string{name: value}) // It must end, and must not panic.
			changes, _, _ := b.changes(map[string]string{name: value}, false)
			if _, err := json.Marshal(changes); err != nil || !isPlainText(text) || fleet.IsSecretBIOSSetting(name) {
				t.Errorf("%q=%q, changed to %q: %v", name, text, value, err)
			}
		}
	})
}
