package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Kernel is what a machine without firmware of its own starts with: a kernel, its initramfs and its command line.
type Kernel struct {
	File, Initramfs string
	CommandLine     string
}

// A BootScript is what an iPXE script does. URLs are tried in order.
type BootScript struct {
	Forward []string // scripts to go on with at once; the rest applies if none can be fetched

	Kernel, Initramfs []string
	CommandLine       string // "" if it starts no kernel

	// Otherwise it sleeps, and goes on with another script.
	Sleep time.Duration
	Chain []string
}

// ParseBootScript reads a script of a controller, as a machine with a virtio network card.
func ParseBootScript(text string) (s BootScript) {
	for line := range strings.Lines(strings.ReplaceAll(text, "${netX/busid:hexhyp}", virtioCard)) {
		command, rest, _ := strings.Cut(line, " ")
		args, _, _ := strings.Cut(rest, " ||")
		urls := slices.DeleteFunc(strings.Fields(rest), func(word string) bool { return !strings.HasPrefix(word, "http://") })
		switch {
		case command == "kernel":
			s.Kernel = urls
		case command == "initrd":
			s.Initramfs = urls
		case command == "imgargs":
			args = rest[len("vmlinuz "):strings.LastIndex(rest, " ||")]
			s.CommandLine = strings.ReplaceAll(args, "${samara-nothing}", "")
		case command == "sleep" && s.Chain == nil:
			s.Sleep, _ = time.ParseDuration(args + "s")
		case command == "chain" && s.Sleep == 0 && s.Kernel == nil && strings.HasPrefix(text, "#!ipxe\nchain "):
			s.Forward = append(s.Forward, urls...)
		case command == "chain":
			s.Chain = append(s.Chain, urls...)
		}
	}
	return s
}

// virtioCard is the bus ID of QEMU's virtio network card in iPXE: PCI, 1af4:1000.
const virtioCard = "01-1a-f4-10-00"

// FetchKernel does for a node's machine what iPXE does: it asks the controller for the machine's boot script and fetches what that
// names. A machine that is given the result boots in half the time that firmware takes.
func (c *Controller) FetchKernel(ctx context.Context, mac fleet.MAC) (*Kernel, error) {
	web := &http.Client{Transport: &http.Transport{DialContext: c.Host.Network.Dial, DisableKeepAlives: true}}
	get := func(url string, to io.Writer) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		resp, err := web.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", url, resp.Status)
		}
		_, err = io.Copy(to, resp.Body)
		return err
	}
	// A machine that was just switched on may still read the file of an earlier call, which QEMU maps: it must not be written again.
	getFile := func(url, path string) error {
		f, err := os.CreateTemp(filepath.Dir(path), "fetch-*")
		if err != nil {
			return err
		}
		err = errors.Join(get(url, f), f.Close())
		if err == nil {
			err = os.Rename(f.Name(), path)
		}
		return err
	}
	fail := func(err error) (*Kernel, error) { return nil, fmt.Errorf("fetch the kernel of %s: %w", mac, err) }
	var script bytes.Buffer
	if err := get(fmt.Sprintf("http://%s/boot/%s", netip.AddrPortFrom(c.Host.Address, fleet.DefaultPorts.Boot), mac), &script); err != nil {
		return fail(err)
	}
	parsed := ParseBootScript(script.String())
	if parsed.CommandLine == "" {
		return fail(fmt.Errorf("its script starts none:\n%s", &script))
	}
	k := &Kernel{CommandLine: parsed.CommandLine}
	for _, part := range []struct {
		urls []string
		file *string
	}{{parsed.Kernel, &k.File}, {parsed.Initramfs, &k.Initramfs}} {
		err := fmt.Errorf("its script lacks a file:\n%s", &script)
		for _, url := range part.urls {
			name, _, _ := strings.Cut(filepath.Base(url), "?")
			*part.file = filepath.Join(filepath.Dir(c.Dir), "boot-"+name)
			if err = getFile(url, *part.file); err == nil {
				break
			}
		}
		if err != nil {
			return fail(err)
		}
	}
	return k, nil
}
