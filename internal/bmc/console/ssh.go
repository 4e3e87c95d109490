package console

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A commandLine is how to get from the command line of a BMC to the serial console. The zero value is an SSH session
// that begins in the console.
type commandLine struct {
	enter   []string // tried in this order; each may be several commands with ";" between them
	release string   // ends the session of another user; "" if there is no such command
	leave   string   // the keys that lead back to the command line
}

// How long a command line may be silent.
const (
	promptTimeout  = 5 * time.Second // before a prompt; then the command is typed without one
	refusalTimeout = time.Second     // after the entry command; a later refusal ends the open console
)

// maxScreen is how many of the last bytes of output are kept, to find prompts and messages in them.
const maxScreen = 512

// An sshConsole is a serial console in an SSH session with a BMC. It ends when the BMC returns to its command line,
// where the user of a console must not act with the BMC's account.
type sshConsole struct {
	client *ssh.Client
	in     io.Writer
	output chan []byte // closed at the end of the session
	closed chan struct{}
	once   sync.Once
	leave  string // see commandLine
	prompt string // "" if the BMC has shown none

	unread []byte
	screen []byte // the last output
	typed  []byte // the last input, shorter than leave
}

// openSSH logs in by SSH, with the user and password of the BMC.
func openSSH(ctx context.Context, m bmc.Machine, route Route, o bmc.ConsoleOptions) (_ io.ReadWriteCloser, err error) {
	at := netip.AddrPortFrom(m.BMC.Address, uint16(route.port)).String()
	password := string(m.BMC.Password)
	config := &ssh.ClientConfig{
		User:            m.BMC.User,
		HostKeyCallback: checkHostKey(filepath.Join(o.HostKeys, m.BMC.Address.String())),
		Auth: []ssh.AuthMethod{
			ssh.Password(password),
			ssh.KeyboardInteractive(func(_, _ string, questions []string, _ []bool) ([]string, error) {
				return slices.Repeat([]string{password}, len(questions)), nil
			}),
		},
	}
	dialer := net.Dialer{
		Timeout:         10 * time.Second,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second, Interval: 10 * time.Second, Count: 3},
	}
	conn, err := dialer.DialContext(ctx, "tcp", at)
	if err != nil {
		return nil, fmt.Errorf("the SSH console of its BMC: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // until the console is open
	defer func() {
		if !stop() && err == nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			_ = conn.Close()
			err = fmt.Errorf("the SSH console of its BMC at %s: %w", at, err)
		}
	}()
	c, channels, requests, err := ssh.NewClientConn(conn, at, config)
	if err != nil && strings.Contains(err.Error(), "unable to authenticate") { // the package ssh has no value for it
		return nil, fmt.Errorf("it %w, which Redfish accepts; allow that user to log in by SSH", bmc.ErrRejected)
	}
	if err != nil {
		return nil, err
	}
	client := ssh.NewClient(c, channels, requests)
	session, err := client.NewSession()
	if err != nil {
		return nil, err
	}
	in, err := session.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := session.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(session.RequestPty("vt100", 25, 80, ssh.TerminalModes{}), session.Shell()); err != nil {
		return nil, err
	}
	console := &sshConsole{
		client: client,
		in:     in,
		output: make(chan []byte),
		closed: make(chan struct{}),
		leave:  route.leave,
	}
	go console.receive(out)
	if err := console.enter(m, route.commandLine, o); err != nil {
		_ = console.Close()
		return nil, err
	}
	return console, nil
}

// receive passes on the output of the session until that ends.
func (c *sshConsole) receive(out io.Reader) {
	defer close(c.output)
	buffer := make([]byte, 32<<10)
	for {
		n, err := out.Read(buffer)
		if err != nil {
			return
		}
		select {
		case c.output <- bytes.Clone(buffer[:n]):
		case <-c.closed:
			return
		}
	}
}

// promptPattern matches the prompts of BMCs: "racadm>>", "</>hpiLO->", "system>", "->".
var promptPattern = regexp.MustCompile(`^[[:print:]]{1,60}>$`)

// inUsePattern matches the messages by which BMCs say that somebody else has the console.
var inUsePattern = regexp.MustCompile(`(?i)in use|already`)

// enter types the commands that lead to the console. BMCs may drop what is typed before their prompt.
func (c *sshConsole) enter(m bmc.Machine, line commandLine, o bmc.ConsoleOptions) error {
	if len(line.enter) == 0 {
		return nil
	}
	if c.await(promptTimeout, func() bool { return promptPattern.MatchString(c.lastLine()) }) {
		c.prompt = c.lastLine()
	}
	refusal, err := c.try(line.enter)
	if err == nil && refusal != "" && line.release != "" && o.TakeOver != nil && o.TakeOver(netip.AddrPort{}) {
		refusal, err = c.try([]string{line.release + ";" + line.enter[0]})
	}
	switch {
	case err != nil || refusal == "":
		return err
	case !inUsePattern.MatchString(refusal):
		return fmt.Errorf("it answers %q with %q; switch on the serial console in its settings", line.enter[0], refusal)
	case line.release == "":
		return fmt.Errorf("it is %w by another program; end that one", fleet.ErrInUse)
	}
	return bmc.ConsoleInUseError(m, netip.AddrPort{})
}

// try types entry commands until one leads to the console. If none does, it returns the BMC's answer to the first.
func (c *sshConsole) try(entries []string) (refusal string, err error) {
	for _, entry := range entries {
		commands := strings.Split(entry, ";")
		for i, command := range commands {
			c.unread, c.screen = nil, nil
			if _, err := io.WriteString(c.in, strings.TrimSpace(command)+"\r"); err != nil {
				return "", err
			}
			if i < len(commands)-1 {
				c.await(promptTimeout, c.atPrompt)
			} else if c.prompt == "" || !c.await(refusalTimeout, c.atPrompt) {
				return "", nil
			}
		}
		if refusal == "" {
			refusal = c.message(strings.TrimSpace(commands[len(commands)-1]))
		}
	}
	return refusal, nil
}

// await collects output until done returns true, and reports whether it did so in time.
func (c *sshConsole) await(timeout time.Duration, done func() bool) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for len(c.unread) < 1<<20 {
		select {
		case text, ok := <-c.output:
			if !ok {
				return false
			}
			if c.add(text); done() {
				return true
			}
		case <-timer.C:
			return false
		}
	}
	return false
}

func (c *sshConsole) add(text []byte) {
	c.unread, c.screen = append(c.unread, text...), append(c.screen, text...)
	c.screen = c.screen[max(0, len(c.screen)-maxScreen):]
}

func (c *sshConsole) lastLine() string {
	return string(bytes.TrimSpace(c.screen[bytes.LastIndexAny(c.screen, "\r\n")+1:]))
}

func (c *sshConsole) atPrompt() bool { return c.prompt != "" && c.lastLine() == c.prompt }

// message returns what the BMC has printed between the echo of a command and its prompt.
func (c *sshConsole) message(command string) string {
	text := strings.TrimPrefix(strings.TrimSuffix(string(bytes.TrimSpace(c.screen)), c.prompt), command)
	return cmp.Or(bmc.Printable(text), "its prompt")
}

// errAtPrompt ends a console whose BMC has left it.
var errAtPrompt = errors.New("its BMC has returned to its own command line")

func (c *sshConsole) Read(p []byte) (int, error) {
	for len(c.unread) == 0 {
		if c.atPrompt() {
			_ = c.Close()
			return 0, errAtPrompt
		}
		text, ok := <-c.output
		if !ok {
			_ = c.Close()
			return 0, io.EOF
		}
		c.add(text)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// Write sends keys to the machine, except for the one that would complete leave.
func (c *sshConsole) Write(p []byte) (int, error) {
	select {
	case <-c.closed: // the package ssh reports a failed write only at the next one
		return 0, net.ErrClosed
	default:
	}
	keys := p
	if c.leave != "" {
		keys = nil
		for _, key := range p {
			if next := append(c.typed, key); string(next) != c.leave {
				keys, c.typed = append(keys, key), next[max(0, len(next)-len(c.leave)+1):]
			}
		}
	}
	if _, err := c.in.Write(keys); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (c *sshConsole) Close() (err error) {
	c.once.Do(func() {
		close(c.closed)
		err = c.client.Close()
	})
	return err
}

// checkHostKey accepts the SSH host key in a file, or writes it there if there is none.
func checkHostKey(path string) ssh.HostKeyCallback {
	return func(_ string, _ net.Addr, key ssh.PublicKey) error {
		shown := ssh.MarshalAuthorizedKey(key)
		known, err := os.ReadFile(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				return err
			}
			return os.WriteFile(path, shown, 0o600)
		case err == nil && !bytes.Equal(known, shown):
			return fmt.Errorf("its host key is another than before, %s; if the BMC was replaced, on this controller: rm %s",
				ssh.FingerprintSHA256(key), phrase.ShellPath(path))
		}
		return err
	}
}
