// Package install tests what people do with the sources: go build, make install, and importing packages from another
// module. Its tests need git, make, systemd's programs and the Go module proxy.
package install
