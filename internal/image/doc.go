// Package image packs root filesystems: it makes a squashfs blob of a tar stream, and stores the kernels that it contains.
//
// The stream is read once. Its entries are checked and filtered, and mksquashfs (4.3 or newer) compresses the files.
// Blocks that a stored image already has are copied instead. Equal entries in equal order give equal blobs, whatever
// the store holds.
//
// The packages below it have everything else that looks into an image or stores one: its sources (oci, rootfs), its
// format (squashfs), what it contains (kmod, gpu, engines, selinux, secureboot, pkgdb), and the controller's store
// (blob, piecesum, blockindex, prune). How images travel between machines is in swarm.
package image
