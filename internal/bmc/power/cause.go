package power

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
)

// AnyNodes stands for the node's name in a cause.
const AnyNodes = "NODES"

// A machineError is an error about one machine. Its cause is the same for all machines that fail in the same way.
type machineError struct {
	error
	cause string
}

func (e machineError) Unwrap() error { return e.error }

// A specific is a part of an error's text that differs between machines. Its cause has the general text in its place.
type specific struct{ text, general string }

func (s specific) String() string { return s.text }

func (m Machine) name() specific { return specific{m.Node, AnyNodes} }

func (m Machine) itsBMC() specific {
	return specific{"its BMC at " + m.BMC.Address.String(), "its BMC"}
}

// errorf is fmt.Errorf for an error with specific arguments.
func errorf(format string, args ...any) error {
	general := slices.Clone(args)
	for i, arg := range general {
		switch arg := arg.(type) {
		case specific:
			general[i] = arg.general
		case error:
			general[i] = errors.New(causeOf(arg))
		}
	}
	return machineError{fmt.Errorf(format, args...), fmt.Errorf(format, general...).Error()}
}

// causeOf returns the text of an error without the names, addresses and fingerprints of its machine.
func causeOf(err error) string {
	switch err := err.(type) {
	case machineError:
		return err.cause
	case *net.OpError:
		return causeOf(err.Err)
	case *url.Error:
		return causeOf(err.Err)
	}
	if inner := errors.Unwrap(err); inner != nil {
		return strings.Replace(err.Error(), inner.Error(), causeOf(inner), 1)
	}
	return err.Error()
}

// describe returns the printable text of an error, and its cause.
func describe(err error) (text, cause string) { return printable(err.Error()), printable(causeOf(err)) }
