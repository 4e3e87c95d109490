package pkgdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"slices"
)

// A sqlite reads the rows of tables, as https://sqlite.org/fileformat.html describes them. SQLite itself, translated to
// Go, would add megabytes to the program for this one query.
type sqlite struct {
	db, log  file
	pageSize int64
	usable   int64            // bytes of a page
	logged   map[uint32]int64 // offsets in log of the pages that it replaces
	seen     map[uint32]bool  // pages that were read: each has one parent, so a second visit is a loop
}

// readSQLite is the backend of Enterprise Linux 9 and later, and of Fedora.
func readSQLite(root fs.FS, db file, add func([]byte) error) error {
	head, err := db.bytes(0, 100)
	if err != nil {
		return err
	}
	s := sqlite{db: db, logged: map[uint32]int64{}, seen: map[uint32]bool{}}
	if s.pageSize = int64(binary.BigEndian.Uint16(head[16:])); s.pageSize == 1 {
		s.pageSize = 64 << 10
	}
	s.usable = s.pageSize - int64(head[20])
	if !bytes.HasPrefix(head, []byte("SQLite format 3\x00")) || s.usable < 480 || s.pageSize%8 != 0 {
		return errors.New("it is no SQLite database")
	}
	err = withFile(root, db.name+"-wal", func(log file) error {
		if err := s.applyLog(log); err != nil {
			return err
		}
		return s.packages(add)
	})
	if errors.Is(err, fs.ErrNotExist) {
		return s.packages(add)
	}
	return err
}

// applyLog makes s read the committed transactions of a write-ahead log, which is left if rpm was killed or still ran
// when the image was made. The log ends at the first frame with a wrong salt or checksum.
func (s *sqlite) applyLog(log file) error {
	const headSize, frameHeadSize = 32, 24
	if log.Size() < headSize {
		return nil
	}
	head, err := log.bytes(0, headSize)
	if err != nil {
		return err
	}
	be, order := binary.BigEndian, []binary.ByteOrder{binary.LittleEndian, binary.BigEndian}[head[3]&1]
	var s0, s1 uint32
	sum := func(b []byte) {
		for words := range slices.Chunk(b, 8) {
			s0 += order.Uint32(words) + s1
			s1 += order.Uint32(words[4:]) + s0
		}
	}
	sum(head[:24])
	s.log = log
	pending := map[uint32]int64{}
	for at, size := int64(headSize), frameHeadSize+s.pageSize; at+size <= log.Size(); at += size {
		frame, err := log.bytes(at, size)
		if err != nil {
			return err
		}
		sum(frame[:8])
		sum(frame[frameHeadSize:])
		if !bytes.Equal(frame[8:16], head[16:24]) || be.Uint32(frame[16:]) != s0 || be.Uint32(frame[20:]) != s1 {
			break
		}
		pending[be.Uint32(frame)] = at + frameHeadSize
		if commits := be.Uint32(frame[4:]) != 0; commits {
			maps.Copy(s.logged, pending)
			clear(pending)
		}
	}
	return nil
}

// packages calls add with the column blob of each row of the table Packages.
func (s *sqlite) packages(add func([]byte) error) error {
	const schemaPage = 1
	var root uint32
	if err := s.rows(schemaPage, func(row [][]byte) error { // type, name, tbl_name, rootpage, sql
		if len(row) > 3 && string(row[0]) == "table" && string(row[1]) == "Packages" {
			for _, b := range row[3] {
				root = root<<8 | uint32(b)
			}
		}
		return nil
	}); err != nil {
		return err
	}
	if root == 0 {
		return errors.New("it has no table Packages")
	}
	return s.rows(root, func(row [][]byte) error { // hnum, blob
		if len(row) < 2 {
			return damaged("a row of Packages has %d columns", len(row))
		}
		return add(row[1])
	})
}

// page returns the usable bytes of a page, which are numbered from 1.
func (s *sqlite) page(number uint32) ([]byte, error) {
	if number == 0 || s.seen[number] {
		return nil, damaged("it has a wrong reference to page %d", number)
	}
	s.seen[number] = true
	if at, ok := s.logged[number]; ok {
		return s.log.bytes(at, s.usable)
	}
	return s.db.bytes(int64(number-1)*s.pageSize, s.usable)
}

// rows calls visit with the columns of each row in the b-tree below a page.
func (s *sqlite) rows(number uint32, visit func([][]byte) error) error {
	const interior, leaf = 5, 13
	be := binary.BigEndian
	page, err := s.page(number)
	if err != nil {
		return err
	}
	head := page
	if number == 1 {
		head = page[100:]
	}
	pointers, size := head[8:], 2*int(be.Uint16(head[3:]))
	if head[0] == interior {
		pointers = head[12:]
	}
	if head[0] != interior && head[0] != leaf || size > len(pointers) {
		return damaged("page %d is no part of a table", number)
	}
	for pointer := range slices.Chunk(pointers[:size], 2) {
		switch at := int(be.Uint16(pointer)); {
		case at+4 > len(page):
			err = damaged("a cell is outside of page %d", number)
		case head[0] == interior:
			err = s.rows(be.Uint32(page[at:]), visit)
		default:
			err = s.row(page[at:], visit)
		}
		if err != nil {
			return err
		}
	}
	if head[0] == interior {
		return s.rows(be.Uint32(head[8:]), visit)
	}
	return nil
}

// row calls visit with the columns of the row in a cell, which may continue in a chain of overflow pages.
func (s *sqlite) row(cell []byte, visit func([][]byte) error) error {
	size, cell := varint(cell)
	_, cell = varint(cell) // the rowid
	local, pointer := size, int64(0)
	if most, least := s.usable-35, (s.usable-12)*32/255-23; size > most {
		if local, pointer = least+(size-least)%(s.usable-4), 4; local > most {
			local = least
		}
	}
	if size < 0 || size > maxHeader || local+pointer > int64(len(cell)) {
		return damaged("a row has %d bytes", size)
	}
	record, next := slices.Clone(cell[:local]), cell[local:]
	for int64(len(record)) < size {
		page, err := s.page(binary.BigEndian.Uint32(next))
		if err != nil {
			return err
		}
		record, next = append(record, page[4:]...), page
	}
	columns, err := splitRecord(record[:size])
	if err != nil {
		return err
	}
	return visit(columns)
}

// splitRecord returns the bytes of each column of a record.
func splitRecord(record []byte) (columns [][]byte, _ error) {
	headSize, rest := varint(record)
	typesAt := int64(len(record) - len(rest))
	if headSize < typesAt || headSize > int64(len(record)) {
		return nil, damaged("a row has a header of %d bytes", headSize)
	}
	fixed := [...]int64{0, 1, 2, 3, 4, 6, 8, 8, 0, 0, 0, 0} // bytes of the types other than text and blob
	for types, body := record[typesAt:headSize], record[headSize:]; len(types) > 0; {
		var kind int64
		kind, types = varint(types)
		size := (kind - int64(len(fixed))) / 2
		if kind >= 0 && kind < int64(len(fixed)) {
			size = fixed[kind]
		}
		if kind < 0 || size > int64(len(body)) {
			return nil, damaged("a column has the type %d", kind)
		}
		columns, body = append(columns, body[:size]), body[size:]
	}
	return columns, nil
}

// varint returns the integer at the start of b, and the bytes after it. It is negative if b ends early.
func varint(b []byte) (n int64, rest []byte) {
	for i, c := range b {
		if i == 8 {
			return n<<8 | int64(c), b[i+1:]
		}
		if n = n<<7 | int64(c&0x7f); c < 0x80 {
			return n, b[i+1:]
		}
	}
	return -1, nil
}
