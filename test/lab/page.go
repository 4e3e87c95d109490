package lab

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// indented matches the blocks of commands in a page. Those between ``` are examples that are not run.
var indented = regexp.MustCompile(`(?m)(?:^    .*\n)+`)

// PageCommands returns the blocks of commands of a page in docs. name may end with # and the heading of a section.
func PageCommands(name string) ([]string, error) {
	name, heading, one := strings.Cut(name, "#")
	page, err := os.ReadFile(RepositoryPath("docs/" + name))
	if err != nil {
		return nil, err
	}
	if one {
		_, page, _ = bytes.Cut(page, []byte("# "+heading+"\n"))
		if page, _, _ = bytes.Cut(page, []byte("\n#")); !indented.Match(page) {
			return nil, fmt.Errorf("%s has no commands under %q", name, heading)
		}
	}
	return indented.FindAllString(string(page), -1), nil
}

// RunPage runs the PageCommands of name as root on the controller's host, with the controller's samara, and returns
// the number of blocks. log gets each block with what it writes.
func (c *Controller) RunPage(name string, log func(format string, args ...any)) (blocks int, err error) {
	all, err := PageCommands(name)
	if err != nil {
		return 0, err
	}
	dir, err := os.MkdirTemp("", "samara-page-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	binary, err := filepath.Abs(c.Binary)
	if err == nil {
		err = os.Symlink(binary, filepath.Join(dir, "samara"))
	}
	if err != nil {
		return 0, err
	}
	for _, commands := range all {
		cmd := c.Host.Command("sh", "-ec", commands)
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "SAMARA_SOCKET="+c.Socket)
		out, err := cmd.CombinedOutput()
		log("%s%s", commands, out)
		if err != nil {
			return len(all), fmt.Errorf("%s: %s: %w\n%s", name, commands, err, out)
		}
	}
	return len(all), nil
}
