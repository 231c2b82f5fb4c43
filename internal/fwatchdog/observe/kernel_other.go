//go:build !linux

package observe

import (
	"errors"
	"time"
)

func openKernel() (kernel, error) { return nil, errors.New("only Linux reports sockets") }

type sockDiag struct{}

func (*sockDiag) dump(bool, func(*socket)) (time.Duration, error) { return 0, errors.ErrUnsupported }

func openPortKernel() portKernel { return nil }
