//go:build system

package dmcrypt

import (
	"errors"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestKeyCannotBeReadAndEndsWithItsUse(t *testing.T) {
	runtime.LockOSThread() // so that the keyring is the same one afterwards
	find := func() (int, error) {
		return unix.KeyctlSearch(unix.KEY_SPEC_THREAD_KEYRING, "logon", "samara:samara-test", 0)
	}
	for _, result := range []error{nil, errors.New("the table is refused")} {
		err := withKey("samara-test", func(key string) error {
			if want := ":64:logon:samara:samara-test"; key != want {
				t.Errorf("got the key %q, want %q", key, want)
			}
			id, err := find()
			if err != nil {
				t.Fatalf("the key is not in the keyring of the thread: %v", err)
			}
			if _, err := unix.KeyctlBuffer(unix.KEYCTL_READ, id, make([]byte, keySize), 0); err == nil {
				t.Error("the key can be read")
			}
			return result
		})
		if !errors.Is(err, result) {
			t.Errorf("got %v, want %v", err, result)
		}
		if _, err := find(); err == nil {
			t.Errorf("after the result %v, the key is still in the keyring", result)
		}
	}
}
