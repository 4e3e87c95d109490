// Package dmcrypt encrypts a block device with a random key that only the kernel keeps, so that its data ends with that
// kernel. It uses the ioctls of the device mapper (linux/dm-ioctl.h), and needs neither cryptsetup nor udev. The table
// is described in Linux's Documentation/admin-guide/device-mapper/dm-crypt.rst.
package dmcrypt

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const (
	// Dir has the links to encrypted devices, and the control device.
	Dir = "/dev/mapper"

	cipher = "aes-xts-plain64"

	// uuidPrefix is what cryptsetup puts before the name of a plain mapping. It takes the type from there.
	uuidPrefix = "CRYPT-PLAIN-"
	namePrefix = "samara-"

	// margin is the bytes at each end of a device that stay unused. Signatures are looked for there, and ciphertext
	// would match a short one by chance. With zeros in them, every later boot finds a blank device.
	margin = 1 << 20

	sector = 512 // the unit of a table, whatever the size of the device's sectors is
)

// UdevRule makes systemd use devices that were opened before udev ran. The rules of the device mapper ignore a device
// without the flag, and an image without those rules needs the name and the link.
const UdevRule = `ACTION!="remove", SUBSYSTEM=="block", ATTR{dm/uuid}=="` + uuidPrefix + namePrefix + `*", ` +
	`ENV{DM_UDEV_PRIMARY_SOURCE_FLAG}="1", ENV{DM_NAME}="$attr{dm/name}", SYMLINK+="mapper/$attr{dm/name}"` + "\n"

// Modules returns the names that load dm-crypt and all drivers of its cipher. A device keeps the fastest driver that
// was loaded when it was opened. No kernel has all of these names: amd64 has its fast driver under the second one, and
// arm64 under the third.
func Modules() []string {
	return []string{"dm-crypt", "crypto-aes", "crypto-xts(aes)", "crypto-ecb", "crypto-xts"}
}

// IsOurs reports whether Open made the block device that has a directory in sysfs.
func IsOurs(dir string) bool {
	return strings.HasPrefix(sysfs.Text(dir, "dm/uuid"), uuidPrefix+namePrefix)
}

// Paths returns the paths of the devices that Open has made on this machine.
func Paths() (paths []string) {
	for _, dir := range sysfs.Glob("/sys/block/dm-*") {
		if IsOurs(dir) {
			paths = append(paths, path.Join(Dir, sysfs.Text(dir, "dm/name")))
		}
	}
	return paths
}

// A Mapping is an encrypted device.
type Mapping struct {
	Path     string // in Dir, with a name that begins with "samara-"
	Backing  string // the device that gets the ciphertext
	Discards bool   // whether discards reach Backing, which shows there which blocks are in use
}

// Open makes the device with a new key. The caller has written zeros to the first and the last MiB of Backing. After an
// error there is no such device.
func (m Mapping) Open() error {
	name := path.Base(m.Path)
	size, sectorSize, err := geometry(m.Backing)
	if err != nil {
		return err
	}
	if size <= 2*margin {
		return fmt.Errorf("it has %d bytes, and encryption takes %d; make it larger", size, 2*margin)
	}
	create := newRequest(name)
	copy(create.Uuid[:], uuidPrefix+name)
	if err := create.send(unix.DM_DEV_CREATE); err != nil {
		return fmt.Errorf("create %s: %w", m.Path, err)
	}
	err = withKey(name, func(key string) error {
		return loadTable(name, size-2*margin, m.parameters(key, sectorSize))
	})
	if err == nil {
		err = newRequest(name).send(unix.DM_DEV_SUSPEND) // without DM_SUSPEND_FLAG, it starts the table
	}
	if err == nil {
		err = os.Symlink(fmt.Sprintf("../dm-%d", unix.Minor(create.Dev)), m.Path)
	}
	if err != nil {
		return errors.Join(err, m.Close())
	}
	return nil
}

// Close removes the device, if it is there, and with it the key. It fails while the device is in use.
func (m Mapping) Close() error {
	err := newRequest(path.Base(m.Path)).send(unix.DM_DEV_REMOVE)
	if err != nil && !errors.Is(err, unix.ENXIO) && !errors.Is(err, errNoMapper) {
		return fmt.Errorf("remove %s: %w", m.Path, err)
	}
	if err := os.Remove(m.Path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// parameters returns those of the target crypt. The device keeps the sector size of Backing, on which programs with
// direct I/O depend.
func (m Mapping) parameters(key string, sectorSize int) string {
	var options []string
	if m.Discards {
		options = append(options, "allow_discards")
	}
	if sectorSize != sector {
		options = append(options, fmt.Sprint("sector_size:", sectorSize))
	}
	text := fmt.Sprintf("%s %s 0 %s %d", cipher, key, m.Backing, margin/sector)
	if len(options) > 0 {
		text += fmt.Sprintf(" %d %s", len(options), strings.Join(options, " "))
	}
	return text
}

// geometry returns the size of a block device and that of its sectors, in bytes.
func geometry(device string) (size int64, sectorSize int, err error) {
	f, err := os.Open(device)
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	if size, err = f.Seek(0, io.SeekEnd); err != nil {
		return 0, 0, err
	}
	number, err := unix.IoctlGetUint32(int(f.Fd()), unix.BLKSSZGET)
	if err != nil {
		return 0, 0, fmt.Errorf("read the sector size of %s: %w", device, err)
	}
	return size, int(number), nil
}

// loadTable gives a device one target crypt of size bytes.
func loadTable(name string, size int64, parameters string) error {
	r := newRequest(name)
	r.Target_count, r.target.Length = 1, uint64(size/sector)
	copy(r.target.Target_type[:], "crypt")
	copy(r.parameters[:len(r.parameters)-1], parameters)
	if err := r.send(unix.DM_TABLE_LOAD); err != nil {
		return fmt.Errorf("start dm-crypt with %s: %w", cipher, err)
	}
	return nil
}

// A request is the argument of an ioctl. Only DM_TABLE_LOAD reads more than the header.
type request struct {
	unix.DmIoctl
	target     unix.DmTargetSpec
	parameters [1024]byte // ends with a NUL
}

func newRequest(name string) *request {
	r := &request{}
	r.Version[0] = unix.DM_VERSION_MAJOR // with the minor version 0, which every kernel accepts
	r.Data_size, r.Data_start = uint32(unsafe.Sizeof(*r)), uint32(unsafe.Offsetof(r.target))
	copy(r.Name[:], name)
	return r
}

var errNoMapper = errors.New("the kernel has no device mapper")

// send carries out a command. The kernel writes its answer into r.
func (r *request) send(command uintptr) error {
	control, err := os.OpenFile(path.Join(Dir, unix.DM_CONTROL_NODE), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		return errNoMapper
	} else if err != nil {
		return err
	}
	defer control.Close()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), command, uintptr(unsafe.Pointer(r))); errno != 0 {
		return errno
	}
	return nil
}
