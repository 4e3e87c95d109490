package parts

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// cardSerial returns the serial number of a PCI device, or "". It needs no driver, so it is the same in each image.
//
// Vital product data has the number on the card's label, but reading it hangs some devices (the quirks in
// drivers/pci/vpd.c). So it is read only from Mellanox's cards, whose own tools do so too.
func cardSerial(device string) string {
	if sysfs.Number(device, "vendor") == vendorMellanox {
		vpd, _ := os.ReadFile(filepath.Join(device, "vpd")) // the kernel ends it at its last tag
		return vpdSerial(vpd)
	}
	config, err := os.Open(filepath.Join(device, "config"))
	if err != nil {
		return ""
	}
	defer func() { _ = config.Close() }() // it was only read
	return deviceSerial(config)
}

// vpdSerial returns the keyword SN of vital product data (PCI Local Bus 3.0, appendix I). Resources and their keywords
// both have headers of three bytes.
func vpdSerial(vpd []byte) string {
	const header, large, readOnly = 3, 0x80, 0x90
	for len(vpd) >= header && vpd[0]&large != 0 {
		end := min(len(vpd), header+int(binary.LittleEndian.Uint16(vpd[1:])))
		for fields := vpd[header:end]; vpd[0] == readOnly && len(fields) >= header; {
			next := min(len(fields), header+int(fields[2]))
			if bytes.HasPrefix(fields, []byte("SN")) {
				return string(fields[header:next])
			}
			fields = fields[next:]
		}
		vpd = vpd[end:]
	}
	return ""
}

// deviceSerial returns the capability Device Serial Number of PCI Express. It reads only the list of capabilities,
// because some devices fail when an undefined register is read.
func deviceSerial(config io.ReaderAt) string {
	const first, most, serialNumber = 0x100, 960, 0x0003 // a broken list may be a ring
	var field [8]byte
	for at, n := int64(first), 0; at >= first && n < most; n++ {
		if _, err := config.ReadAt(field[:4], at); err != nil {
			return ""
		}
		header := binary.LittleEndian.Uint32(field[:])
		if header&0xffff == serialNumber {
			if _, err := config.ReadAt(field[:], at+4); err != nil {
				return ""
			}
			return clean(fmt.Sprintf("%016x", binary.LittleEndian.Uint64(field[:])))
		}
		at = int64(header>>20) &^ 3
	}
	return ""
}
