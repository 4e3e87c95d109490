package image

import (
	"errors"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/softreboot"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// SoftRebootObstacle returns why a soft reboot cannot start the init of an image in the store. It reads only a few
// blocks. It returns "" also if it cannot read them, since a node checks the image again when it has mounted it.
// softreboot.CheckInit explains legacy.
func SoftRebootObstacle(store *blob.Store, root fleet.Digest, legacy bool) string {
	file, err := store.Open(root)
	if err != nil {
		return ""
	}
	defer func() { _ = file.Close() }() // it was only read
	fsys, err := squashfs.New(file)
	if err == nil {
		err = softreboot.CheckInit(fsys, legacy)
	}
	if errors.Is(err, softreboot.ErrOtherInit) {
		return err.Error()
	}
	return ""
}
