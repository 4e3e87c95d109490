package dmcrypt

import (
	"errors"
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

const keySize = 64 // bytes; XTS takes two keys of AES-256

// withKey draws a key, and calls use with the text by which a table names it. The key exists only during that call, in
// which dm-crypt takes its copy. No process can read a key of the type logon (keyrings(7)), and "dmsetup table
// --showkeys" shows only that text.
func withKey(name string, use func(key string) error) error {
	runtime.LockOSThread() // dm-crypt looks for the key in the keyrings of the thread that loads the table
	defer runtime.UnlockOSThread()
	description := "samara:" + name
	id, err := addKey(description)
	if err != nil {
		return fmt.Errorf("give a key to the kernel's keyring: %w", err)
	}
	err = use(fmt.Sprintf(":%d:logon:%s", keySize, description))
	if _, removeErr := unix.KeyctlInt(unix.KEYCTL_INVALIDATE, id, 0, 0, 0); removeErr != nil {
		return errors.Join(err, fmt.Errorf("remove the key from the kernel's keyring: %w", removeErr))
	}
	return err
}

// addKey adds a random key to the keyring of this thread. Its bytes are in a page of their own, which Go's runtime
// never copies and the kernel never swaps, and are erased at once.
func addKey(description string) (id int, err error) {
	key, err := unix.Mmap(-1, 0, keySize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return 0, err
	}
	defer func() {
		clear(key)
		err = errors.Join(err, unix.Munmap(key))
	}()
	if err := unix.Mlock(key); err != nil {
		return 0, err
	}
	// It waits until the kernel has gathered enough entropy, and returns up to 256 bytes whole (getrandom(2)).
	if _, err := unix.Getrandom(key, 0); err != nil {
		return 0, err
	}
	return unix.AddKey("logon", description, key, unix.KEY_SPEC_THREAD_KEYRING)
}
