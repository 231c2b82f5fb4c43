//go:build !linux

package observe

import "errors"

func openKernel() (kernel, error) { return nil, errors.New("only Linux reports sockets") }

func openPortKernel() portKernel { return nil }
