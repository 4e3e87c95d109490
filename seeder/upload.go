package seeder

import (
	"slices"
	"sync"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder/origin"
)

// Limits of a connection.
const (
	readTimeout        = 2 * time.Minute  // peers send a keep-alive at least that often (BEP 3)
	keepAliveInterval  = 10 * time.Second // of an idle connection, so that TCP detects dead peers
	maxPendingMessages = 128 << 10        // bytes of messages that a peer may leave unread
)

// An uploader writes everything that a controller or a node sends on one connection: messages as soon as they are
// queued, and blocks in the order of their requests, as fast as the upload limit allows. Its methods are safe for
// concurrent use.
type uploader struct {
	out       *blockWriter
	sender    blockSender
	scheduler *uploadScheduler
	queue     *blobQueue    // of the blob, in scheduler
	closed    chan struct{} // closed with the connection
	close     func()
	wake      chan struct{} // signalled when there may be something to write

	mu       sync.Mutex // no other lock is taken while it is held
	messages []byte     // encoded messages without data, which are sent before blocks
	blocks   []origin.Block
}

// A blockSender has the data that an uploader sends: an uploadConn on a controller, a Download on a node.
type blockSender interface {
	// sendBlock writes the PIECE message of a block. It returns false if the connection must be closed.
	sendBlock(out *blockWriter, b origin.Block) bool
}

// writePieceMessage writes a block of a blob with its header.
func (m *machine) writePieceMessage(out *blockWriter, blob *blobData, i Info, b origin.Block) error {
	start, _ := i.Bounds(b.Piece)
	return m.writeBlock(out, encodePieceHeader(int64(b.Piece), b.Begin, b.Length), blob, start+b.Begin, int(b.Length))
}

func newUploader(out *blockWriter, sender blockSender, scheduler *uploadScheduler, queue *blobQueue) *uploader {
	u := &uploader{
		out:       out,
		sender:    sender,
		scheduler: scheduler,
		queue:     queue,
		closed:    make(chan struct{}),
		wake:      make(chan struct{}, 1),
	}
	u.close = sync.OnceFunc(func() {
		close(u.closed)
		_ = out.conn.Close()
	})
	return u
}

// sendBytes queues whole encoded messages without data. It closes the connection if the peer does not read.
func (u *uploader) sendBytes(messages []byte) {
	u.mu.Lock()
	u.messages = append(u.messages, messages...)
	tooMany := len(u.messages) > maxPendingMessages
	u.mu.Unlock()
	if tooMany {
		u.close()
	}
	retry.Wake(u.wake)
}

func (u *uploader) sendMessage(m peerproto.Message) { u.sendBytes(m.MustMarshalBinary()) }

// reject rejects a request (BEP 6).
func (u *uploader) reject(b origin.Block) {
	u.sendMessage(peerproto.Message{
		Type:   peerproto.Reject,
		Index:  peerproto.Integer(b.Piece),
		Begin:  peerproto.Integer(b.Begin),
		Length: peerproto.Integer(b.Length),
	})
}

func (u *uploader) queueBlock(b origin.Block) {
	u.mu.Lock()
	u.blocks = append(u.blocks, b)
	u.mu.Unlock()
	retry.Wake(u.wake)
}

// queuedBlocks returns the length of the queue.
func (u *uploader) queuedBlocks() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.blocks)
}

// unqueueBlock removes a block from the queue. It returns false if the block is not there, because it may be partly
// sent.
func (u *uploader) unqueueBlock(b origin.Block) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	at := slices.Index(u.blocks, b)
	if at < 0 {
		return false
	}
	u.blocks = slices.Delete(u.blocks, at, at+1)
	return true
}

// takeMessages returns and clears the queued messages.
func (u *uploader) takeMessages() []byte {
	u.mu.Lock()
	defer u.mu.Unlock()
	control := u.messages
	u.messages = nil
	return control
}

// takeBlocks removes the blocks of one turn from the queue: a quantum, or one block that is longer.
func (u *uploader) takeBlocks() (blocks []origin.Block, length int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, b := range u.blocks {
		if length > 0 && length+b.Length > quantum {
			break
		}
		length += b.Length
		blocks = append(blocks, b)
	}
	u.blocks = slices.Delete(u.blocks, 0, len(blocks))
	return blocks, length
}

// run writes queued messages and blocks until the connection is closed, and closes it after an error.
func (u *uploader) run() {
	defer u.close()
	idle := time.NewTimer(keepAliveInterval)
	defer idle.Stop()
	for {
		blocks, length := u.takeBlocks()
		if len(blocks) == 0 {
			if !u.writeMessages(nil, idle) {
				return
			}
			continue
		}
		turn := u.scheduler.request(u.queue, int(length), u.closed)
		if !u.writeMessages(turn, idle) || !u.writeBlocks(blocks) {
			return
		}
		idle.Reset(keepAliveInterval)
	}
}

// writeMessages writes queued messages until turn is closed or, if turn is nil, until something new is queued. Messages
// so never wait for the upload limit. It returns false if the connection is closed.
func (u *uploader) writeMessages(turn <-chan struct{}, idle *time.Timer) bool {
	for {
		if messages := u.takeMessages(); len(messages) > 0 {
			if u.out.write(messages) != nil {
				return false
			}
			idle.Reset(keepAliveInterval)
		}
		select {
		case <-turn:
			return true
		case <-u.wake:
			if turn == nil {
				return true
			}
		case <-idle.C:
			if u.out.write([]byte{0, 0, 0, 0}) != nil {
				return false
			}
			idle.Reset(keepAliveInterval)
		case <-u.closed:
			return false
		}
	}
}

// writeBlocks writes blocks, and new messages between them. It returns false if the connection must be closed.
func (u *uploader) writeBlocks(blocks []origin.Block) bool {
	for _, b := range blocks {
		if messages := u.takeMessages(); len(messages) > 0 && u.out.write(messages) != nil {
			return false
		}
		if !u.sender.sendBlock(u.out, b) {
			return false
		}
	}
	return true
}
