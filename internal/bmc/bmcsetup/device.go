package bmcsetup

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// DevicePath is the first BMC of a machine. The kernel module ipmi_devintf provides it.
const DevicePath = "/dev/ipmi0"

// The structs of linux/ipmi.h.
type (
	systemAddress struct {
		kind    int32
		channel int16
		_       uint8 // the LUN, which is 0
	}
	message struct {
		netFn, command uint8
		length         uint16
		data           *byte
	}
	request struct {
		address       *systemAddress
		addressLength uint32
		id            int
		message       message
	}
	received struct {
		kind          int32
		address       *byte
		addressLength uint32
		id            int
		message       message
	}
)

// The constants of linux/ipmi.h and linux/ipmi_msgdefs.h.
const (
	ioctlSend    = 2<<30 | unsafe.Sizeof(request{})<<16 | 'i'<<8 | 13  // IPMICTL_SEND_COMMAND
	ioctlReceive = 3<<30 | unsafe.Sizeof(received{})<<16 | 'i'<<8 | 11 // IPMICTL_RECEIVE_MSG_TRUNC

	systemInterface = 0x0c // IPMI_SYSTEM_INTERFACE_ADDR_TYPE
	bmcChannel      = 0x0f // IPMI_BMC_CHANNEL
	kindResponse    = 1    // IPMI_RESPONSE_RECV_TYPE
	maxAddress      = 40   // sizeof(struct ipmi_addr)
	maxMessage      = 272  // IPMI_MAX_MSG_LENGTH
)

const (
	responseTimeout = 30 * time.Second // the kernel usually gives up sooner, with the completion code for a timeout
	pollMillis      = 200              // between two looks at the context
)

// A Device is the kernel's interface to a BMC. It is for one goroutine.
type Device struct {
	fd   int
	last int // the id of the last request
}

// Open opens DevicePath.
func Open() (*Device, error) {
	fd, err := unix.Open(DevicePath, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", DevicePath, err)
	}
	return &Device{fd: fd}, nil
}

// Close closes the device.
func (d *Device) Close() error { return unix.Close(d.fd) }

// Send implements Conn.
func (d *Device) Send(ctx context.Context, netFn, command byte, data []byte) ([]byte, error) {
	d.last++
	r := request{
		address:       &systemAddress{kind: systemInterface, channel: bmcChannel},
		addressLength: uint32(unsafe.Sizeof(systemAddress{})),
		id:            d.last,
		message:       message{netFn, command, uint16(len(data)), unsafe.SliceData(data)},
	}
	if err := d.ioctl(ioctlSend, unsafe.Pointer(&r)); err != nil {
		return nil, fmt.Errorf("write to %s: %w", DevicePath, err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, responseTimeout, fmt.Errorf("no answer within %s", responseTimeout))
	defer cancel()
	address, response := make([]byte, maxAddress), make([]byte, maxMessage)
	for ctx.Err() == nil {
		got := received{
			address:       &address[0],
			addressLength: maxAddress,
			message:       message{length: maxMessage, data: &response[0]},
		}
		err := d.ioctl(ioctlReceive, unsafe.Pointer(&got))
		if errors.Is(err, unix.EAGAIN) {
			_, err = unix.Poll([]unix.PollFd{{Fd: int32(d.fd), Events: unix.POLLIN}}, pollMillis)
		} else if err == nil && got.kind == kindResponse && got.id == d.last { // and not a late one to an earlier request
			return response[:min(got.message.length, maxMessage)], nil
		}
		if err != nil && !errors.Is(err, unix.EINTR) {
			return nil, fmt.Errorf("read from %s: %w", DevicePath, err)
		}
	}
	return nil, context.Cause(ctx)
}

func (d *Device) ioctl(number uintptr, argument unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(d.fd), number, uintptr(argument)); errno != 0 {
		return errno
	}
	return nil
}
