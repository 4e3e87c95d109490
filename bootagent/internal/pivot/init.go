package pivot

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/internal/image/softreboot"
)

// orderTimeout is how long PID 1 waits for the agent, whose checks take twice leftoverTime at most.
const orderTimeout = time.Minute

// An initOrder tells PID 1 that its root is the next one, and that it is to start the init.
type initOrder struct {
	// Limits are those with which the kernel starts an init, by resource. systemd has raised its own, and the next one
	// would pass them on to every service.
	Limits map[int]syscall.Rlimit
}

func newInitOrder() (initOrder, error) {
	const kthreadd = 2 // the process that still has the kernel's limits
	order := initOrder{Limits: map[int]syscall.Rlimit{}}
	for _, resource := range []int{unix.RLIMIT_NOFILE, unix.RLIMIT_MEMLOCK, unix.RLIMIT_CORE} {
		var limit unix.Rlimit
		if err := unix.Prlimit(kthreadd, resource, nil, &limit); err != nil {
			return order, fmt.Errorf("read the kernel's resource limits: %w", err)
		}
		order.Limits[resource] = syscall.Rlimit(limit)
	}
	return order, nil
}

// FinishShutdown implements bootagent.FinishShutdown.
//
// Under SELinux it runs in the confined domain of the init, so the agent does all that another process can do.
func FinishShutdown(log *slog.Logger, args []string) error {
	signal.Notify(make(chan os.Signal, 1)) // no signal may end PID 1
	command := unix.LINUX_REBOOT_CMD_RESTART
	switch verb := append(args, "")[0]; verb {
	case "poweroff", "exit":
		command = unix.LINUX_REBOOT_CMD_POWER_OFF
	case "halt":
		command = unix.LINUX_REBOOT_CMD_HALT
	case pivotVerb:
		log.Warn("soft reboot failed in PID 1, rebooting by the firmware", "err", startNextInit(log))
	}
	return host.EndKernel(command)
}

// startNextInit waits for the agent's order and carries it out. It returns only on failure.
func startNextInit(log *slog.Logger) error {
	order, err := awaitOrder(pivotPipe, orderTimeout)
	if err != nil {
		return err
	}
	for resource, limit := range order.Limits {
		if err := syscall.Setrlimit(resource, &limit); err != nil {
			return fmt.Errorf("reset the resource limit %d: %w", resource, err)
		}
	}
	for _, device := range armedWatchdogs(os.Getenv) {
		if err := stopWatchdog(device); err != nil {
			return fmt.Errorf("stop the watchdog %s: %w", device, err)
		}
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WATCHDOG_") })
	log.Info("soft reboot: executing " + softreboot.Init)
	return fmt.Errorf("execute %s: %w", softreboot.Init, syscall.Exec(softreboot.Init, []string{softreboot.Init}, env))
}

// awaitOrder opens and deletes a FIFO, and reads an order from it.
func awaitOrder(name string, timeout time.Duration) (order initOrder, err error) {
	pipe, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0) // a blocking open would wait for a writer
	if err != nil {
		return order, err
	}
	defer func() { _ = pipe.Close() }() // it was only read
	if err := errors.Join(pipe.SetReadDeadline(time.Now().Add(timeout)), os.Remove(name)); err != nil {
		return order, err
	}
	switch err = json.NewDecoder(pipe).Decode(&order); {
	case errors.Is(err, io.EOF):
		return order, errors.New("the agent has ended or given up")
	case errors.Is(err, os.ErrDeadlineExceeded):
		return order, fmt.Errorf("the agent has not answered for %s", timeout)
	}
	return order, err
}

// armedWatchdogs returns the devices of which systemd may have started one for the shutdown, by its environment. The
// next systemd would neither ping nor stop it, and the machine would be reset under its jobs.
func armedWatchdogs(getenv func(string) string) []string {
	if timeout := getenv("WATCHDOG_USEC"); timeout == "" || timeout == "0" {
		return nil
	}
	defaults := []string{"/dev/watchdog0", "/dev/watchdog"}
	if device := getenv("WATCHDOG_DEVICE"); device != "" && !slices.Contains(defaults, device) {
		return []string{device}
	}
	return defaults
}

// stopWatchdog stops a watchdog, if the device exists. It fails for a driver with the option nowayout.
func stopWatchdog(device string) error {
	file, err := os.OpenFile(device, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		return nil
	} else if err != nil {
		return err
	}
	err = unix.IoctlSetPointerInt(int(file.Fd()), unix.WDIOC_SETOPTIONS, unix.WDIOS_DISABLECARD)
	if err == nil {
		_, err = file.WriteString("V") // without it, a driver takes the close for a crash
	}
	return errors.Join(err, file.Close())
}
