package initramfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/samara-hpc/samara/internal/image/kmod"
)

// An Image is a whole root filesystem, in which links may lead from one kernel's modules to another's.
type Image struct {
	FS          fs.FS  // follows symbolic links within the image, absolute ones too; safe for concurrent use
	Config      []byte // the kernel's configuration; nil: assume the defaults of its release
	AllFirmware bool   // also add firmware that cards can do without
}

// A source is where the modules and the firmware of an initramfs are read from.
type source struct {
	root        fs.FS
	modules     string // the directory in root with modules.dep
	firmware    fs.FS  // like /lib/firmware; nil for none
	allFirmware bool
	release     string
	config      []byte
	opened      []*os.Root
}

// openSource opens the image or the directories that o names. Close the source also after an error.
func openSource(o Options) (*source, error) {
	s := &source{release: o.Release}
	if o.Image == nil {
		return s, s.openDirectories(o)
	}
	s.root, s.config, s.allFirmware = o.Image.FS, o.Image.Config, o.Image.AllFirmware
	if s.modules = kmod.Dir(s.root, o.Release); s.modules == "" {
		return s, errors.New("the image has no modules.dep: install the kernel's modules in it, and run depmod there")
	}
	dir := "lib/firmware"
	if _, err := fs.Stat(s.root, dir); err != nil {
		dir = "usr/lib/firmware"
	}
	var err error
	s.firmware, err = fs.Sub(s.root, dir)
	return s, err
}

func (s *source) openDirectories(o Options) (err error) {
	s.modules, s.allFirmware = ".", true
	if s.root, err = s.open(o.Modules); err != nil {
		return fmt.Errorf("modules: %w", err)
	}
	if o.Firmware != "" {
		if s.firmware, err = s.open(o.Firmware); err != nil {
			return fmt.Errorf("firmware: %w", err)
		}
	}
	if o.Config != "" {
		s.config, err = os.ReadFile(o.Config)
	}
	return err
}

func (s *source) open(dir string) (fs.FS, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	s.opened = append(s.opened, root)
	return root.FS(), nil
}

func (s *source) close() {
	for _, root := range s.opened {
		_ = root.Close() // it was only read
	}
}
