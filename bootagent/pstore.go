package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// pstoreDir is where the kernel shows what an earlier one wrote to persistent storage when it crashed.
const pstoreDir = "/sys/fs/pstore"

// A crash is what the kernel before this one logged last.
type crash struct {
	text  string   // "" if it did not crash
	files []string // the records, which are removed once a controller has the text
}

func (c *crash) addTo(r *fleet.Report) { r.Crash = c.text }

// readCrash reads the records of a crash. The node boots without them all the same.
func (a *agent) readCrash(context.Context) (string, error) {
	if err := unix.Mount("pstore", pstoreDir, "pstore", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil && !errors.Is(err, unix.EBUSY) {
		return "none: " + err.Error(), nil
	}
	var err error
	if a.crash, err = parseCrash(pstoreDir); err != nil {
		a.log.Warn("cannot read the records of a crash", "err", err)
	} else if len(a.crash.files) > 0 && a.crash.text == "" {
		a.log.Warn("the last kernel crashed, but its records are in a compression that this one cannot read")
	}
	return fmt.Sprintf("%d records", len(a.crash.files)), nil
}

// removeRecords makes room for the next crash: firmware keeps a few kilobytes.
func (c *crash) removeRecords() error {
	var errs []error
	for _, f := range c.files {
		errs = append(errs, os.Remove(f))
	}
	c.files = nil
	return errors.Join(errs...)
}

// maxCrashRecord is more than any backend of pstore keeps in one record, in bytes.
const maxCrashRecord = 1 << 20

// recordHeader is the first line of a record (fs/pstore/platform.c, pstore_dump): part 1 has the last lines.
var recordHeader = regexp.MustCompile(`^\w+#(\d+) Part(\d+)\n`)

// level is the priority of a line in the kernel log.
var level = regexp.MustCompile(`(?m)^<\d+>`)

// parseCrash reads the kernel log from the records in a directory: the end of the last crash, up to fleet.MaxCrashText.
func parseCrash(dir string) (c crash, err error) {
	type record struct {
		crash, part int
		text        string
	}
	var records []record
	names, err := filepath.Glob(filepath.Join(dir, "dmesg-*"))
	if err != nil {
		return c, err
	}
	for _, name := range names {
		text, err := readLimited(name, maxCrashRecord)
		if err != nil {
			return c, err
		}
		c.files = append(c.files, name)
		if header := recordHeader.FindSubmatch(text); header != nil { // else it is compressed, and this kernel cannot read it
			count, _ := strconv.Atoi(string(header[1]))
			part, _ := strconv.Atoi(string(header[2]))
			records = append(records, record{count, part, string(text[len(header[0]):])})
		}
	}
	slices.SortFunc(records, func(a, b record) int { return cmp.Or(cmp.Compare(a.crash, b.crash), cmp.Compare(b.part, a.part)) })
	var all strings.Builder
	for _, r := range records {
		all.WriteString(r.text)
	}
	c.text = strings.ToValidUTF8(level.ReplaceAllString(all.String(), ""), "?")
	if cut := len(c.text) - fleet.MaxCrashText; cut > 0 {
		_, c.text, _ = strings.Cut(c.text[cut:], "\n")
	}
	return c, nil
}
