//go:build !linux || !(amd64 || arm64)

package hibernate

import (
	"context"
	"errors"
)

// Image does not exist on this system.
type Image struct{ Bytes int64 }

// Start fails on this system.
func Start(context.Context, string, func() []int) (*Image, error) {
	return nil, errors.New("that needs Linux on amd64 or arm64")
}

// Wake does nothing.
func (*Image) Wake() error { return nil }

// NeedsWake returns false.
func (*Image) NeedsWake() bool { return false }
