package bmc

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

// A Specific is a part of an error's text that differs between machines. Its cause has the general text in its place.
type Specific struct{ Text, General string }

func (s Specific) String() string { return s.Text }

// Name returns the node's name as an argument for Errorf.
func (m Machine) Name() Specific { return Specific{m.Node, AnyNodes} }

// ItsBMC returns "its BMC at ADDRESS" as an argument for Errorf.
func (m Machine) ItsBMC() Specific {
	return Specific{"its BMC at " + m.BMC.Address.String(), "its BMC"}
}

// Errorf is fmt.Errorf for an error with specific arguments.
func Errorf(format string, args ...any) error {
	general := slices.Clone(args)
	for i, arg := range general {
		switch arg := arg.(type) {
		case Specific:
			general[i] = arg.General
		case error:
			general[i] = errors.New(CauseOf(arg))
		}
	}
	return machineError{fmt.Errorf(format, args...), fmt.Errorf(format, general...).Error()}
}

// CauseOf returns the text of an error without the names, addresses and fingerprints of its machine.
func CauseOf(err error) string {
	switch err := err.(type) {
	case machineError:
		return err.cause
	case *net.OpError:
		return CauseOf(err.Err)
	case *url.Error:
		return CauseOf(err.Err)
	}
	if inner := errors.Unwrap(err); inner != nil {
		return strings.Replace(err.Error(), inner.Error(), CauseOf(inner), 1)
	}
	return err.Error()
}

// Describe returns the printable text of an error, and its cause.
func Describe(err error) (text, cause string) { return Printable(err.Error()), Printable(CauseOf(err)) }
