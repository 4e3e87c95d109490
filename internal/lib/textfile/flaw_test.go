package textfile

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

const script = "#!/bin/sh\necho Größe\n"

func TestTheFixRepairsTheFlaw(t *testing.T) {
	dos := strings.ReplaceAll(script, "\n", "\r\n")
	for cause, given := range map[string]string{
		"carriage returns":                       dos,
		"no-break spaces":                        strings.ReplaceAll(script, " ", "\u00a0"),
		"carriage returns and no-break spaces":   "#!/bin/sh\recho\u00a0Größe\n",
		"a byte order mark":                      byteOrderMark + script,
		"a byte order mark and carriage returns": byteOrderMark + strings.ReplaceAll(script, "\n", "\r"),
		"the encoding UTF-32":                    encode(t, utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM), script),
		"the encoding UTF-16 and a byte order mark and carriage returns": encode(t,
			unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), dos),
	} {
		flaw, _ := FindFlaw([]byte(given))
		fix := exec.Command("sh", "-c", flaw.Fix)
		fix.Dir = t.TempDir()
		if err := os.WriteFile(filepath.Join(fix.Dir, "FILE"), []byte(given), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := fix.CombinedOutput()
		got, _ := os.ReadFile(filepath.Join(fix.Dir, "FILE.new"))
		if flaw.Cause != cause || err != nil || string(got) != script {
			t.Errorf("%s: %+v made %q (%v, %s)", cause, flaw, got, err, out)
		}
	}
}

func TestFlawsAreFoundInAnyLanguage(t *testing.T) {
	for _, text := range []string{"# Настройки узла\r\nA=1\r\n", "# 计算节点的设置\r\nA=1\r\n"} {
		if flaw, _ := FindFlaw([]byte(text)); flaw.Cause != "carriage returns" {
			t.Errorf("%q: got %q, want carriage returns", text, flaw.Cause)
		}
	}
}

func TestCleanTextAndKeysHaveNoFlaw(t *testing.T) {
	all := [][]byte{nil, []byte(script), []byte("printf 'a\rb'\n"), []byte("\x7fELF\x02\r\n")}
	all = append(all, []byte("#!/bin/sh\necho '5\u00a0GB' # 5\u00a0GB\n"), []byte("Bienvenue\u00a0!\n"))
	random := rand.NewChaCha8([32]byte{})
	for range 2000 {
		key := make([]byte, 128)
		_, _ = random.Read(key) // it never fails
		all = append(all, key)
	}
	for _, data := range all {
		if flaw, ok := FindFlaw(data); ok {
			t.Errorf("%q has %s", data, flaw.Cause)
		}
	}
}
