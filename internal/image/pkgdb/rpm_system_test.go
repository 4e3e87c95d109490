//go:build system

package pkgdb

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// makeDatabases has rpm install packages. Debian's rpm writes only SQLite, so its headers are copied to the other
// backends. In the database "logged", a package is deleted in the write-ahead log alone.
const makeDatabases = `set -e
cat >p.spec <<'END'
Name: kernel
Version: %v
Release: 1.el9
Summary: s
License: MIT
%description
%{lua: print(string.rep("a long text ", 900))}
%files
%{lua: for i = 1, 20 do
	print("%package -n p" .. i .. "\nSummary: s\nEpoch: " .. i .. "\nBuildArch: noarch\n")
	print("%description -n p" .. i .. "\n%files -n p" .. i .. "\n")
end}
END
for v in 5.14 6.1; do rpmbuild --quiet -bb -D "_topdir $PWD/build" -D "v $v" p.spec; done
list() { rpm --dbpath "$PWD/$1/var/lib/rpm" -qa --qf '%{NAME} %{EVR} %{ARCH}\n' >"$1/want"; }
change() { rpm --dbpath "$PWD/sqlite/var/lib/rpm" --justdb --nodeps "$@"; }
change -i build/RPMS/*/*-5.14-*
change -i build/RPMS/*/kernel-6.1-*
change -e p7
list sqlite
mkdir -p berkeley/var/lib/rpm logged/var/lib/rpm ndb/var/lib/rpm
python3 - >ndb/var/lib/rpm/Packages.db <<'END'
import sqlite3, struct, sys, zlib
slots, blobs = struct.pack("<4s3I16x", b"RpmP", 0, 1, 1), b""
for number, header in sqlite3.connect("sqlite/var/lib/rpm/rpmdb.sqlite").execute("SELECT * FROM Packages"):
    blob = struct.pack("<4s3I", b"BlbS", number, 1, len(header)) + header + bytes((4 - len(header)) % 16)
    blob += struct.pack("<2I4s", zlib.adler32(blob), len(header), b"BlbE")
    slots += struct.pack("<4s3I", b"Slot", number, 256 + len(blobs) // 16, len(blob) // 16)
    blobs += blob
sys.stdout.buffer.write(slots + (b"Slot" + bytes(12)) * (256 - len(slots) // 16) + blobs)
END
{
	printf 'VERSION=3\nformat=bytevalue\ntype=hash\ndb_pagesize=4096\nHEADER=END\n 00000000\n 20000000\n'
	sqlite3 sqlite/var/lib/rpm/rpmdb.sqlite \
		"SELECT printf(' %02x000000', hnum) || char(10) || ' ' || lower(hex(blob)) FROM Packages"
	echo DATA=END
} | db_load berkeley/var/lib/rpm/Packages
cp sqlite/want berkeley && cp sqlite/want ndb
cp sqlite/var/lib/rpm/rpmdb.sqlite open.sqlite
sqlite3 open.sqlite 'DELETE FROM Packages WHERE hnum = 3' \
	'.shell cp open.sqlite logged/var/lib/rpm/rpmdb.sqlite' \
	'.shell cp open.sqlite-wal logged/var/lib/rpm/rpmdb.sqlite-wal'
test -s logged/var/lib/rpm/rpmdb.sqlite-wal
cp -r logged judged && list judged && cp judged/want logged/want && ! cmp -s logged/want sqlite/want
`

func TestDatabasesOfRPM(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", makeDatabases)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for root, db := range map[string]string{
		"sqlite": "rpmdb.sqlite", "logged": "rpmdb.sqlite", "ndb": "Packages.db", "berkeley": "Packages",
	} {
		read := func(name string) []byte {
			b, err := os.ReadFile(filepath.Join(dir, root, name))
			if err != nil {
				t.Fatal(err)
			}
			return b
		}
		want := slices.Sorted(strings.SplitSeq(strings.TrimSpace(string(read("want"))), "\n"))
		got, err := List(os.DirFS(filepath.Join(dir, root)))
		if err != nil || len(want) < 20 || !slices.Equal(describe(got), want) {
			t.Errorf("%s: got %q, %v; want %q", root, describe(got), err, want)
		}

		// Damage must neither crash the reader nor keep it in a loop. Pages begin with their structure.
		name, random := "var/lib/rpm/"+db, rand.New(rand.NewPCG(1, 2))
		data := read(name)
		for range 400 {
			at := random.IntN(len(data))&^4095 + random.IntN(128)
			was := data[at%len(data)]
			data[at%len(data)] = byte(random.Uint32())
			_, _ = List(fstest.MapFS{name: {Data: data}})
			data[at%len(data)] = was
		}
		if got, err := List(fstest.MapFS{name: {Data: data[:5000]}}); err == nil {
			t.Errorf("%s, cut off: got %q, want an error", root, describe(got))
		}
	}
}
