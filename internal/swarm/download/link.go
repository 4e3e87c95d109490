package download

import (
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// ExpectedSpeed returns the lowest of a link's speed and the upload limits of its sources, in bytes per second;
// 0 if none is known. Long requests would make a limited source look stalled.
func ExpectedSpeed(link int64, limits fleet.Seeding) int64 {
	speed := link
	for _, limit := range []int64{int64(limits.NodeUpload), int64(limits.OriginUpload)} {
		if speed == 0 || 0 < limit && limit < speed {
			speed = limit
		}
	}
	return speed
}

// LinkSpeed returns the speed of a network interface in bytes per second, 0 if it is unknown. It asks the driver as
// ethtool does, because /sys may show the interfaces of another network namespace.
func LinkSpeed(name string) int64 {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer func() { _ = unix.Close(fd) }()
	settings := struct { // struct ethtool_cmd of linux/ethtool.h
		command   uint32
		_         [8]byte
		speedLow  uint16
		_         [14]byte
		speedHigh uint16
		_         [14]byte
	}{command: unix.ETHTOOL_GSET}
	request := struct { // struct ifreq of netdevice(7)
		name [unix.IFNAMSIZ]byte
		data unsafe.Pointer
		_    [16]byte
	}{data: unsafe.Pointer(&settings)}
	copy(request.name[:], name)
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request)))
	if errno != 0 {
		return 0
	}
	megabits := int32(settings.speedHigh)<<16 | int32(settings.speedLow) // -1 if the driver does not know it
	return int64(max(megabits, 0)) * 1e6 / 8
}
