package rootfs

import (
	"encoding/binary"
	"slices"
	"strings"
)

// Where a file's access ACL is stored: by Linux, and in the tars of GNU tar, bsdtar and star.
const (
	aclXattr  = "system.posix_acl_access"
	aclRecord = "SCHILY.acl.access"
)

// The tags of entries, but for those of the owner and of others (linux/posix_acl.h).
const (
	aclNamedUser   = 0x02
	aclOwningGroup = 0x04
	aclNamedGroup  = 0x08
	aclMask        = 0x10
)

// An aclEntry is one entry of acl(5), without the user or group that it names.
type aclEntry struct {
	tag         uint16
	permissions int64 // as the three bits of a mode
}

// dropACL takes from the mode what somebody would gain without the ACL. The group bits of a file with an ACL are its
// mask, and not the permissions of its group. A user whom the ACL names falls back to the bits of the group or of
// others, and a member of a group that it names to those of others.
func (f *File) dropACL(entries []aclEntry) {
	mask, denied := int64(0o7), int64(0)
	if i := slices.IndexFunc(entries, func(e aclEntry) bool { return e.tag == aclMask }); i >= 0 {
		mask = entries[i].permissions
	}
	for _, e := range entries {
		lacks := 0o7 &^ (e.permissions & mask)
		switch e.tag {
		case aclNamedUser:
			denied |= lacks<<3 | lacks
		case aclOwningGroup:
			denied |= lacks << 3
		case aclNamedGroup:
			denied |= lacks
		}
	}
	f.narrowed = f.narrowed || f.Mode&denied != 0
	f.Mode &^= denied
}

// parseACLXattr reads the value of aclXattr: a version, and then a tag, permissions and an id for each entry
// (linux/posix_acl_xattr.h).
func parseACLXattr(value string) (entries []aclEntry) {
	const versionSize, entrySize = 4, 8
	for b := []byte(value)[min(versionSize, len(value)):]; len(b) >= entrySize; b = b[entrySize:] {
		entries = append(entries, aclEntry{binary.LittleEndian.Uint16(b), int64(binary.LittleEndian.Uint16(b[2:]))})
	}
	return entries
}

// parseACLText reads the value of aclRecord. Entries such as user:ada:r-x stand between newlines or commas, and may end
// with an id.
func parseACLText(text string) (entries []aclEntry) {
	tags := map[string]uint16{"user": aclNamedUser, "group": aclNamedGroup, "group:": aclOwningGroup, "mask:": aclMask}
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == ',' }) {
		line, _, _ = strings.Cut(line, "#")
		fields := append(strings.Split(line, ":"), "", "")
		kind, name, letters := strings.TrimSpace(fields[0]), fields[1], fields[2]
		if name == "" {
			kind += ":"
		}
		e := aclEntry{tag: tags[kind]}
		for bit, letter := range "xwr" {
			if strings.ContainsRune(letters, letter) {
				e.permissions |= 1 << bit
			}
		}
		entries = append(entries, e)
	}
	return entries
}
