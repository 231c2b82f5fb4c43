//go:build !linux || !(amd64 || arm64)

package hibernate

import (
	"context"
	"errors"
)

var errUnsupported = errors.New("that needs Linux on amd64 or arm64")

// Image does not exist on this system.
type Image struct{ Bytes, Total int64 }

// Start fails on this system.
func Start(ctx context.Context, dir string, listPIDs func() []int) (*Image, error) {
	return nil, errUnsupported
}

// DenyIOUring fails on this system.
func DenyIOUring() error { return errUnsupported }

// Wake does nothing.
func (*Image) Wake() error { return nil }

// NeedsWake returns false.
func (*Image) NeedsWake() bool { return false }
