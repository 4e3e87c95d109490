package erase

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
	"unsafe"
)

// The offsets are those of struct nvme_passthru_cmd and of the specification, and not this package's constants.
func TestFormatCommandHasTheBytesOfTheSpecification(t *testing.T) {
	for what, c := range map[string]struct {
		oacs, fna, flbas, dps byte
		ses                   uint32
		namespace, dword10    uint32
		err                   error
	}{
		"user data":                   {2, 0, 0, 0, sesUserData, 3, 0x200, nil},
		"the key":                     {2, 4, 0, 0, sesCrypto, 3, 0x400, nil},
		"the LBA format is kept":      {2, 0, 0x04, 0, sesUserData, 3, 0x204, nil},
		"so are its upper bits":       {2, 0, 0x62, 0, sesUserData, 3, 0x3202, nil},
		"so is metadata in the block": {2, 0, 0x11, 0, sesUserData, 3, 0x211, nil},
		"so is protection type 3":     {2, 0, 0, 0x03, sesUserData, 3, 0x260, nil},
		"so is its place":             {2, 0, 0, 0x09, sesUserData, 3, 0x320, nil},
		"reserved bits are dropped":   {2, 0, 0x80, 0xf0, sesUserData, 3, 0x200, nil},
		"all namespaces together":     {2, 1, 0, 0, sesUserData, 0xffffffff, 0x200, nil},
		"but not by a broadcast":      {2, 9, 0, 0, sesUserData, 3, 0x200, nil},
		"all are erased, not changed": {2, 2, 0, 0, sesUserData, 3, 0x200, nil},
		"the drive has no key":        {2, 3, 0, 0, sesCrypto, 0, 0, errors.ErrUnsupported},
		"the drive has no format":     {0xfd, 4, 0, 0, sesUserData, 0, 0, errors.ErrUnsupported},
	} {
		controller, namespace := make([]byte, 4096), make([]byte, 4096)
		controller[256], controller[524], namespace[26], namespace[29] = c.oacs, c.fna, c.flbas, c.dps
		command, err := formatCommand(controller, namespace, 3, c.ses)
		want := make([]byte, 72)
		if c.err == nil {
			want[0] = 0x80
			binary.NativeEndian.PutUint32(want[4:], c.namespace)
			binary.NativeEndian.PutUint32(want[40:], c.dword10)
			binary.NativeEndian.PutUint32(want[64:], 4*3600*1000)
		}
		if got := bytesOf(&command); !bytes.Equal(got, want) || !errors.Is(err, c.err) {
			t.Errorf("%s: got %x, %v; want %x, %v", what, got, err, want, c.err)
		}
	}
}

func TestCommandHasItsBufferWhereTheKernelLooks(t *testing.T) {
	b := bytesOf(&adminCommand{Data: 1 << 40, DataSize: 4096})
	if binary.NativeEndian.Uint64(b[24:]) != 1<<40 || binary.NativeEndian.Uint32(b[36:]) != 4096 ||
		nvmeIoctlAdmin != 3<<30|len(b)<<16|'N'<<8|0x41 {
		t.Errorf("got %x for the request %#x", b, nvmeIoctlAdmin)
	}
}

func bytesOf(c *adminCommand) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(c)), unsafe.Sizeof(*c))
}
