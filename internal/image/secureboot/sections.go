package secureboot

import (
	"cmp"
	"debug/pe"
	"encoding/binary"
	"io"
	"strconv"
)

// maxSectionName bounds the name of a section, in bytes.
const maxSectionName = 64

// Sections returns the first section of each name in an EFI program, and nil for any other file. It reads only the
// headers, since pe.NewFile refuses some kernels and shims.
func Sections(r io.ReaderAt) map[string]*io.SectionReader {
	decode := func(at int64, v any) bool {
		return binary.Read(io.NewSectionReader(r, at, int64(binary.Size(v))), binary.LittleEndian, v) == nil
	}
	var dos struct {
		Magic [2]byte
		_     [0x3a]byte
		At    uint32
	}
	var header struct {
		Magic [4]byte
		pe.FileHeader
	}
	if !decode(0, &dos) || string(dos.Magic[:]) != "MZ" ||
		!decode(int64(dos.At), &header) || string(header.Magic[:]) != "PE\x00\x00" {
		return nil
	}
	table := make([]pe.SectionHeader32, header.NumberOfSections)
	if !decode(int64(dos.At)+int64(binary.Size(header))+int64(header.SizeOfOptionalHeader), table) {
		return nil
	}
	longNames := int64(header.PointerToSymbolTable) + int64(header.NumberOfSymbols)*pe.COFFSymbolSize
	sections := map[string]*io.SectionReader{}
	for _, s := range table {
		name := cString(s.Name[:])
		// In place of a name with more than eight characters, the header has a slash and the name's offset.
		if offset, err := strconv.ParseInt(cString(s.Name[1:]), 10, 32); s.Name[0] == '/' && err == nil {
			name = cString(readSection(io.NewSectionReader(r, longNames+offset, maxSectionName)))
		}
		// The file pads a section to its alignment, and memory may pad it further.
		if size := min(cmp.Or(s.VirtualSize, s.SizeOfRawData), s.SizeOfRawData); sections[name] == nil {
			sections[name] = io.NewSectionReader(r, int64(s.PointerToRawData), int64(size))
		}
	}
	return sections
}

// readSection returns as much of a section as its file has. s may be nil.
func readSection(s *io.SectionReader) []byte {
	if s == nil {
		return nil
	}
	content, _ := io.ReadAll(s) // a section that is cut off is read as a short one
	return content
}
