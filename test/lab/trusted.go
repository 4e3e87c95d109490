package lab

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// firmwareFiles returns the code of m's UEFI, and the template of its variables.
func (m Machine) firmwareFiles() (code, vars string) {
	code, vars = ovmfCode, ovmfVars
	if m.ARM {
		code, vars = aavmfCode, aavmfVars
	}
	if m.SecureBoot {
		return strings.Replace(code, ".fd", ".ms.fd", 1), strings.Replace(vars, ".fd", ".ms.fd", 1)
	}
	return code, vars
}

// trustArgs returns QEMU's arguments for Secure Boot, the TPM at a socket, and the intruder.
func (m Machine) trustArgs(socket string) (args []string) {
	device := "tpm-crb"
	if m.ARM {
		device = "tpm-tis-device"
	} else if m.SecureBoot {
		args = []string{"-machine", "smm=on", "-global", "driver=cfi.pflash01,property=secure,value=on"}
	}
	if m.OldTPM {
		device = "tpm-tis"
	}
	if m.TPM != "" {
		args = append(args, "-chardev", "socket,id=swtpm,path="+socket, "-tpmdev", "emulator,id=tpm,chardev=swtpm",
			"-device", device+",tpmdev=tpm")
	}
	if i := m.Intruder; i.Dir != "" {
		args = append(args, "-device", "virtio-net-pci,netdev=intruder,bootindex=0,romfile=", "-netdev", fmt.Sprintf(
			"user,id=intruder,restrict=on,ipv6=off,net=%[1]s/16,host=%[1]s,tftp=%s,bootfile=shimx64.efi", i.Address, i.Dir))
	}
	return args
}

// startTPM starts the emulator of m's TPM, if it has one. It ends when QEMU closes the socket.
func (n *Network) startTPM(m Machine, socket string) (*Process, error) {
	if m.TPM == "" {
		return nil, nil
	}
	args := []string{"socket", "--terminate", "--tpmstate", "dir=" + m.TPM, "--ctrl", "type=unixio,path=" + socket}
	if !m.OldTPM {
		args = append(args, "--tpm2")
	}
	_ = os.Remove(socket) // of an emulator that was killed
	p, err := StartProcess("TPM of "+m.Name, socket+".log", n.Command("swtpm", args...))
	if err != nil {
		return nil, err
	}
	return p, poll(context.Background(), 20*time.Millisecond, func() (bool, error) { return exists(socket), p.Ended() })
}

// A ShimVariable is a UEFI variable of shim that another system has left in a machine. The zero value is none.
type ShimVariable struct{ Name, Value string }

// RevokedShim returns an SBAT level that no shim has.
func RevokedShim() ShimVariable { return ShimVariable{"SbatLevel", "sbat,1,2099010100\nshim,99\n"} }

// NoValidation returns what mokutil --disable-validation leaves.
func NoValidation() ShimVariable { return ShimVariable{"MokSBState", "\x01"} }

// addTo adds v to a file of variables. The format is AUTHENTICATED_VARIABLE_HEADER of EDK II's VariableFormat.h.
func (v ShimVariable) addTo(file string) error {
	const (
		first, headerSize, sizesAt = 0x64, 60, 36
		added                      = "\xaa\x55\x3f\x00\x03\x00\x00\x00" // non-volatile, for boot services
		shimGUID                   = "\x50\xab\x5d\x60\x46\xe0\x00\x43\xab\xb6\x3d\xd8\x10\xdd\x8b\x23"
	)
	store, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	at, order := first, binary.LittleEndian
	for bytes.HasPrefix(store[at:], []byte(added[:2])) {
		at += (headerSize + int(order.Uint32(store[at+sizesAt:])+order.Uint32(store[at+sizesAt+4:])) + 3) &^ 3
	}
	var name []byte
	for _, c := range v.Name + "\x00" {
		name = order.AppendUint16(name, uint16(c))
	}
	header := append([]byte(added), make([]byte, sizesAt-len(added))...)
	header = order.AppendUint32(order.AppendUint32(header, uint32(len(name))), uint32(len(v.Value)))
	copy(store[at:], slices.Concat(header, []byte(shimGUID), name, []byte(v.Value)))
	return os.WriteFile(file, store, 0o600)
}
