package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/meminfo"
	"github.com/samara-hpc/samara/test/lab"
)

func (d *demo) figuresPath() string { return filepath.Join(d.out, "demo.json") }

func (d *demo) step(format string, args ...any) { d.print("\n== "+format, args...) }

// printProgress prints a line about a machine that is booting whenever something has changed, and at least every half minute,
// until ctx ends.
func (d *demo) printProgress(ctx context.Context, vm *lab.VM) {
	const atLeast = 30 * time.Second
	last, changed, printed := "", time.Now(), time.Now()
	lab.Heartbeat(ctx, 5*time.Second, func() {
		boot, _, err := d.controller.Boot(ctx, vm.Name)
		if ctx.Err() != nil {
			return // it has come up in the meantime
		}
		where := lab.Progress(boot, d.image.Root.Size)
		if err != nil {
			where = "the controller does not answer"
		}
		line := []rune(vm.Console.LastLine())
		if len(line) > 100 {
			line = append(line[:100], '…')
		}
		text := where + " | " + string(line)
		switch {
		case text != last:
			last, changed = text, time.Now()
		case time.Since(printed) < atLeast:
			return
		default:
			text = fmt.Sprintf("nothing new for %d s; the demo gives up after %d", int(time.Since(changed).Seconds()), int(lab.StallTimeout.Seconds()))
		}
		printed = time.Now()
		d.print("  %3d s  %s", int(time.Since(vm.On).Seconds()), text)
	})
}

// printTable prints what was measured, one column for each node.
func (d *demo) printTable() {
	d.step("What was measured")
	var b bytes.Buffer
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(name string, cell func(lab.Figures) string) {
		fmt.Fprintf(t, "%s\t", name)
		for _, f := range d.figures {
			fmt.Fprintf(t, "%s\t", cell(f))
		}
		fmt.Fprintln(t)
	}
	row("", func(f lab.Figures) string { return f.Name })
	row("firmware", func(f lab.Figures) string { return string(f.Firmware) })
	for _, phase := range fleet.Phases() {
		row("to "+string(phase), func(f lab.Figures) string {
			if s, ok := f.Phases[string(phase)]; ok {
				return fmt.Sprintf("%.1f s", s)
			}
			return "-"
		})
	}
	row("power-on to login", func(f lab.Figures) string { return fmt.Sprintf("%.1f s", f.Login) })
	row("image", func(f lab.Figures) string { return megabytes(f.Image) })
	row("from the origin", func(f lab.Figures) string { return megabytes(f.Origin) })
	row("from peers", func(f lab.Figures) string { return megabytes(f.Peers) })
	row("by HTTPS, in a stall", func(f lab.Figures) string { return megabytes(f.HTTPS) })
	row("RAM for the image", func(f lab.Figures) string { return megabytes(f.RAMImage) })
	_ = t.Flush() // into memory
	d.print("%s", strings.TrimRight(b.String(), "\n"))
	d.print("\nThe first login came after %s, and the whole demo took %s.",
		d.firstLogin, time.Since(d.began).Round(time.Second))
	d.print("The figures as JSON: %s", d.figuresPath())
}

func megabytes(n int64) string { return fmt.Sprintf("%.1f MB", float64(n)/1e6) }

// printNextSteps prints what a person may want to try.
func (d *demo) printNextSteps() {
	ssh := "ip netns exec " + d.networkName + " ssh …"
	if s, err := lab.NewSSH(d.network, d.dir()); err == nil {
		ssh = s.Line(d.guests()[0].ip)
	}
	commands := []string{
		"controller list", "node list", "node timeline n4", "rollout report", "rollout start debian:2 @all",
	}
	if d.state.OwnImage {
		commands = []string{"node show n1", "node logs n1", "image show " + ownImageName, "image shell " + ownImageName}
	}
	d.print(`
Try next, as root:
  export SAMARA_SOCKET=%s
  %[2]s dashboard
  %[2]s status
  %[2]s %[5]s
  %[4]s
  tail -f %[3]s/n1.console
When you have seen enough: make demo-down`, d.controller.Socket, d.binary, d.dir(), ssh,
		strings.Join(commands, "\n  "+d.binary+" "))
}

// writeFigures writes what was measured so far. A file that cannot be written costs the demo nothing else.
func (d *demo) writeFigures() {
	b, err := json.MarshalIndent(map[string]any{
		"accelerator":         d.accel.String(),
		"first_login_seconds": d.firstLogin.Seconds(),
		"network":             d.family.String(),
		"nodes":               d.figures,
	}, "", "  ")
	if err == nil {
		err = errors.Join(os.WriteFile(d.figuresPath(), append(b, '\n'), 0o644), giveToSudoer(d.figuresPath()))
	}
	if err != nil {
		d.print("cannot write the figures: %v", err)
	}
}

// giveToSudoer makes a file belong to whoever called sudo.
func giveToSudoer(path string) error {
	uid, err1 := strconv.Atoi(os.Getenv("SUDO_UID"))
	gid, err2 := strconv.Atoi(os.Getenv("SUDO_GID"))
	if err1 != nil || err2 != nil {
		return nil // it was not by sudo
	}
	return os.Chown(path, uid, gid)
}

// runCommand runs c and kills it when ctx ends.
func runCommand(ctx context.Context, c *exec.Cmd) error {
	if err := c.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Process.Kill() })
	defer stop()
	return errors.Join(c.Wait(), ctx.Err())
}

// needMemory is for four machines of 1 GiB, the controllers, and the import of the image.
const needMemory = 5 << 30

// checkMemory returns an error if this host does not have need bytes of free memory for a purpose.
func checkMemory(need int64, purpose string) error {
	ram, err := meminfo.Read()
	if err != nil {
		return err
	}
	if ram.Available < need {
		return fmt.Errorf("the demo needs %.1f GB of free memory for %s, and this host has %.1f",
			float64(need)/(1<<30), purpose, float64(ram.Available)/(1<<30))
	}
	return nil
}
