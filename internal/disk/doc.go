// Package disk has what a node does with its local disks.
//
// blockdev finds the disks, diskplan decides what a boot does with them, and disksetup carries that out. wipeorder
// decides which disks an administrator's order covers, and erase makes a drive read as zeros. imagecache keeps images
// in a partition, and dmcrypt encrypts a device for one boot.
// What a controller predicts about disks before a change is in change/diskcheck.
package disk
