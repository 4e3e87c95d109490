package lab

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// A Recording is a capture of a network's bridge, in a file of the format pcap. It leaves out TCP over IPv6, which has
// the images.
type Recording struct {
	Path string

	conn *packet.Conn
	done sync.WaitGroup
	seen Recorded
	err  error
}

// Recorded counts the frames of a Recording.
type Recorded struct {
	IPv6       int
	LoaderIPv4 int // DHCP requests of firmware and iPXE, which ask in both families by themselves
	OtherIPv4  int // ARP included
}

// Record begins a recording.
func (n *Network) Record(path string) (*Recording, error) {
	filter, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: 12, Size: 2}, // the EtherType
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipFalse: 2},
		bpf.LoadAbsolute{Off: 20, Size: 1}, // the next header
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_TCP, SkipTrue: 1},
		bpf.RetConstant{Val: maxFrame},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return nil, err
	}
	r := &Recording{Path: path}
	err = n.Do(func() error {
		bridge, err := net.InterfaceByName(Bridge)
		if err == nil {
			r.conn, err = packet.Listen(bridge, packet.Raw, unix.ETH_P_ALL, &packet.Config{Filter: filter})
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("record network %s: %w", n.Name, err)
	}
	file, err := os.Create(path)
	if err = errors.Join(err, r.conn.SetPromiscuous(true), r.enlargeBuffer()); err != nil {
		return nil, errors.Join(err, r.conn.Close())
	}
	r.done.Go(func() { r.err = errors.Join(r.write(file), file.Close()) })
	return r, nil
}

const maxFrame = 1 << 16

// enlargeBuffer makes room for what arrives while a busy host does not run this program.
func (r *Recording) enlargeBuffer() error {
	raw, err := r.conn.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20)
	})
	return errors.Join(controlErr, err)
}

// write copies frames until Stop.
func (r *Recording) write(file *os.File) error {
	const magic, version, ethernet = 0xa1b2c3d4, 2 | 4<<16, 1
	err := binary.Write(file, binary.LittleEndian, []uint32{magic, version, 0, 0, maxFrame, ethernet})
	for frame := make([]byte, maxFrame); err == nil; {
		var size int
		if size, _, err = r.conn.ReadFrom(frame); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return err
		}
		r.seen.count(frame[:size])
		now := time.Now()
		head := []uint32{uint32(now.Unix()), uint32(now.Nanosecond() / 1000), uint32(size), uint32(size)}
		if err = binary.Write(file, binary.LittleEndian, head); err == nil {
			_, err = file.Write(frame[:size])
		}
	}
	return err
}

func (c *Recorded) count(frame []byte) {
	p, _ := parsePacket(frame)
	switch kind := binary.BigEndian.Uint16(frame[12:]); {
	case kind == unix.ETH_P_IPV6:
		c.IPv6++
	case kind == unix.ETH_P_IP && p.To.Port() == 67 && bytes.Contains(frame, []byte("Client:Arch:")):
		c.LoaderIPv4++
	case kind == unix.ETH_P_IP, kind == unix.ETH_P_ARP:
		c.OtherIPv4++
	}
}

// Stop ends the recording. It returns an error if a frame was lost.
func (r *Recording) Stop() (Recorded, error) {
	stats, err := r.conn.Stats()
	if err == nil && stats.Drops > 0 {
		err = fmt.Errorf("%s lacks %d frames", r.Path, stats.Drops)
	}
	err = errors.Join(err, r.conn.SetReadDeadline(time.Now()))
	r.done.Wait()
	return r.seen, errors.Join(err, r.err, r.conn.Close())
}
