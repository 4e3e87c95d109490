package power

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/bmc"
)

// A program is a machine that a program of the site switches: NAME ACTION, with the BMC's settings in the environment, where other users
// cannot see the password. For the action "status" it prints "on" or "off".
type program struct {
	path    string
	machine bmc.Machine
}

func openProgram(dir string, m bmc.Machine) (program, error) {
	p := program{filepath.Join(dir, m.BMC.Template), m}
	info, err := os.Stat(p.path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, bmc.Errorf("there is no program %s on this controller, which its BMC's template names; "+
			"create it, or samara node unset %s --bmc-template", p.path, m.Name())
	}
	if err == nil && (!info.Mode().IsRegular() || info.Mode()&0o111 == 0) {
		err = fmt.Errorf("%s is not an executable file; chmod +x it", p.path)
	}
	return p, err
}

func (p program) run(ctx context.Context, a Action) (string, error) {
	b := p.machine.BMC
	c := exec.CommandContext(ctx, p.path, string(a))
	c.Env = []string{"PATH=" + os.Getenv("PATH"), "SAMARA_NODE=" + p.machine.Node, "SAMARA_BMC_ADDRESS=" + b.Address.String(), "SAMARA_BMC_PORT=" + strconv.Itoa(b.Port),
		"SAMARA_BMC_USER=" + b.User, "SAMARA_BMC_PASSWORD=" + string(b.Password)}
	c.WaitDelay = time.Second
	var out, failed bytes.Buffer
	c.Stdout, c.Stderr = &out, &failed
	if err := c.Run(); err != nil {
		return "", fmt.Errorf("%s %s: %w: %.200s", p.path, a, err, strings.TrimSpace(failed.String()))
	}
	return strings.TrimSpace(out.String()), nil
}

func (p program) state(ctx context.Context) (State, error) {
	out, err := p.run(ctx, Status)
	if s := State(out); err == nil && s != StateOn && s != StateOff {
		return "", fmt.Errorf("%s status printed %.40q; want on or off", p.path, out)
	}
	return State(out), err
}

func (p program) act(ctx context.Context, a Action, _ bool) error {
	_, err := p.run(ctx, a)
	return err
}

func (program) Close() {}
