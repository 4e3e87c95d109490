// Package boot has what a controller does for a machine from power-on until it is admitted as a node.
//
// netboot holds the sockets. dhcp, tftp, ipxe, grub and bootline decide what to answer, and switchport recognizes a
// machine by its port. tpm and attestation prove what has booted. nameserver answers DNS for the cluster. The code
// that runs on the booting machine is in bootagent, at the top of the repository.
package boot
