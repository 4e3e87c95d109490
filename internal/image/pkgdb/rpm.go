package pkgdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/adler32"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"
)

// A backend calls add with each header in a database of rpm. It may open other files in root.
type backend func(root fs.FS, db file, add func(header []byte) error) error

// listRPM returns the packages in the database that was changed last, unless that is empty: an image that another
// distribution's rpm has built may have several.
func listRPM(root fs.FS) ([]Package, error) {
	type database struct {
		name    string
		read    backend
		changed time.Time
	}
	var found []database
	for _, dir := range [...]string{"usr/lib/sysimage/rpm", "var/lib/rpm", "usr/share/rpm"} {
		for _, db := range [...]database{
			{name: "rpmdb.sqlite", read: readSQLite},
			{name: "Packages.db", read: readNDB},
			{name: "Packages", read: readBerkeley},
		} {
			db.name = path.Join(dir, db.name)
			if info, err := fs.Stat(root, db.name); err == nil {
				db.changed = info.ModTime()
				found = append(found, db)
			} else if !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
	}
	slices.SortStableFunc(found, func(a, b database) int { return b.changed.Compare(a.changed) })
	for _, db := range found {
		var all []Package
		if err := withFile(root, db.name, func(f file) error {
			return db.read(root, f, func(header []byte) error {
				p, err := parseHeader(header)
				all = append(all, p)
				return err
			})
		}); err != nil {
			return nil, fmt.Errorf("/%s: %w", db.name, err)
		}
		if len(all) > 0 {
			return all, nil
		}
	}
	return nil, nil
}

// A file is an open file of a database.
type file struct {
	*io.SectionReader
	name string
}

// withFile calls use with a file while that is open.
func withFile(root fs.FS, name string, use func(file) error) error {
	f, err := root.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // it was read only
	info, err := f.Stat()
	if err != nil {
		return err
	}
	r, ok := f.(io.ReaderAt)
	if !ok {
		return errors.New("it is no regular file")
	}
	return use(file{io.NewSectionReader(r, 0, info.Size()), name})
}

// maxHeader is rpm's limit of a header, in bytes.
const maxHeader = 256 << 20

// bytes returns n bytes from an offset on.
func (f file) bytes(at, n int64) ([]byte, error) {
	if n > maxHeader || at+n > f.Size() {
		return nil, damaged("it has %d bytes, and refers to %d at offset %d", f.Size(), n, at)
	}
	b := make([]byte, n)
	_, err := io.ReadFull(io.NewSectionReader(f, at, n), b)
	return b, err
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("the database is damaged: "+format, args...)
}

// parseHeader reads the header of a package: two counts, an index of tags, and their data (lib/header.c of rpm).
func parseHeader(b []byte) (Package, error) {
	const entrySize, nameTag, versionTag, releaseTag, epochTag, archTag = 16, 1000, 1001, 1002, 1003, 1022
	be := binary.BigEndian
	if len(b) < 8 || 8+int64(be.Uint32(b))*entrySize+int64(be.Uint32(b[4:])) > int64(len(b)) {
		return Package{}, damaged("the header of a package is cut off")
	}
	dataAt := 8 + int(be.Uint32(b))*entrySize
	data, values := b[dataAt:], map[uint32][]byte{}
	for entry := range slices.Chunk(b[8:dataAt], entrySize) {
		values[be.Uint32(entry)] = data[min(int64(be.Uint32(entry[8:])), int64(len(data))):]
	}
	text := func(tag uint32) string {
		value, _, _ := bytes.Cut(values[tag], []byte{0})
		return string(value)
	}
	p := Package{Manager: RPM, Name: text(nameTag), Version: text(versionTag), Arch: text(archTag)}
	if p.Name == "" || p.Version == "" {
		return Package{}, damaged("a package lacks a name or a version")
	}
	if p.Name == "gpg-pubkey" { // rpm stores a trusted key as a package, and its id as the version
		p.Name += "-" + p.Version
	}
	p.Version += "-" + text(releaseTag)
	if epoch := values[epochTag]; len(epoch) >= 4 && be.Uint32(epoch) != 0 {
		p.Version = fmt.Sprintf("%d:%s", be.Uint32(epoch), p.Version)
	}
	return p, nil
}

// readNDB is the backend of SUSE: pages of slots that point to blobs (rpm's lib/backend/ndb/rpmpkg.c).
func readNDB(_ fs.FS, db file, add func([]byte) error) error {
	const pageSize, headSize, blockSize, tailSize = 4096, 32, 16, 12
	le := binary.LittleEndian
	head, err := db.bytes(0, headSize)
	if err != nil {
		return err
	}
	if string(head[:8]) != "RpmP\x00\x00\x00\x00" || le.Uint32(head[12:]) == 0 {
		return errors.New("it is no ndb database of version 0")
	}
	slots, err := db.bytes(headSize, int64(le.Uint32(head[12:]))*pageSize-headSize)
	if err != nil {
		return err
	}
	for slot := range slices.Chunk(slots, blockSize) {
		if string(slot[:4]) != "Slot" {
			return damaged("a slot begins with %q", slot[:4])
		}
		if le.Uint32(slot[8:]) == 0 { // it is free
			continue
		}
		blob, err := db.bytes(int64(le.Uint32(slot[8:]))*blockSize, int64(le.Uint32(slot[12:]))*blockSize)
		if err != nil {
			return err
		}
		tail := len(blob) - tailSize
		if tail < blockSize || adler32.Checksum(blob[:tail]) != le.Uint32(blob[tail:]) {
			return damaged("package %d has a wrong checksum", le.Uint32(slot[4:]))
		}
		if err := add(blob[blockSize:tail]); err != nil {
			return err
		}
	}
	return nil
}

// A berkeley is a hash database of Berkeley DB, whose pages src/dbinc/db_page.h of that library defines.
type berkeley struct {
	file
	binary.ByteOrder
	pageSize int64
}

const berkeleyHeadSize = 26 // of a page

// readBerkeley is the backend of Enterprise Linux 8 and earlier.
func readBerkeley(_ fs.FS, f file, add func([]byte) error) error {
	const hashMagic, unsortedHashPage, hashPage = 0x061561, 2, 13
	meta, err := f.bytes(0, 36)
	if err != nil {
		return err
	}
	db := berkeley{file: f, ByteOrder: binary.LittleEndian}
	if db.Uint32(meta[12:]) != hashMagic {
		db.ByteOrder = binary.BigEndian
	}
	db.pageSize = int64(db.Uint32(meta[20:]))
	if db.Uint32(meta[12:]) != hashMagic || db.pageSize < 512 || db.pageSize > 64<<10 {
		return errors.New("it is no hash database of Berkeley DB")
	}
	for number := range db.Uint32(meta[32:]) {
		page, err := db.page(number + 1)
		if err == nil && (page[25] == hashPage || page[25] == unsortedHashPage) {
			err = db.values(page, add)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (db berkeley) page(number uint32) ([]byte, error) {
	return db.bytes(int64(number)*db.pageSize, db.pageSize)
}

// values calls add with the values in a hash page. Its items are keys and values in turn, from the page's end down.
func (db berkeley) values(page []byte, add func([]byte) error) error {
	const inPage, offPage = 1, 3 // the first byte of an item
	index, end := page[berkeleyHeadSize:], len(page)
	for pairs := db.Uint16(page[20:]) / 2; pairs > 0; pairs, index = pairs-1, index[4:] {
		keyAt, valueAt := int(db.Uint16(index)), int(db.Uint16(index[2:]))
		if valueAt < len(page)-len(index)+8 || valueAt >= keyAt || keyAt >= end {
			return damaged("the items of page %d overlap", db.Uint32(page[8:]))
		}
		key, value := page[keyAt:end], page[valueAt:keyAt]
		end = valueAt
		var err error
		switch {
		case string(key[1:]) == "\x00\x00\x00\x00": // rpm's counter of packages
			continue
		case value[0] == inPage:
			value = value[1:]
		case value[0] == offPage && len(value) >= 12:
			value, err = db.overflow(db.Uint32(value[4:]), int64(db.Uint32(value[8:])))
		default:
			err = damaged("page %d has an item of type %d", db.Uint32(page[8:]), value[0])
		}
		if err == nil {
			err = add(value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// overflow returns a value that fills a chain of pages.
func (db berkeley) overflow(number uint32, size int64) (value []byte, _ error) {
	const overflowPage = 7
	for int64(len(value)) < size {
		page, err := db.page(number)
		if err != nil {
			return nil, err
		}
		used := int(db.Uint16(page[22:]))
		if page[25] != overflowPage || used == 0 || berkeleyHeadSize+used > len(page) || size > db.Size() {
			return nil, damaged("page %d does not continue a value", number)
		}
		value, number = append(value, page[berkeleyHeadSize:][:used]...), db.Uint32(page[16:])
	}
	return value, nil
}
