//go:build !linux

package sockdiag

import (
	"errors"
	"time"
)

func (query) run(buffer []byte, visit func([]byte) error) error { return errors.ErrUnsupported }

// Monitor does not exist on this system.
type Monitor struct{ Client }

// OpenMonitor fails on this system.
func OpenMonitor() (*Monitor, error) { return nil, errors.New("only Linux reports sockets") }

// Dump fails.
func (*Monitor) Dump(onlyListeners bool, visit func(*TCPSocket)) (cost time.Duration, err error) {
	return 0, errors.ErrUnsupported
}

// FilterPorts fails.
func (*Monitor) FilterPorts(ports []uint16) error { return errors.ErrUnsupported }

// SelfTest fails.
func (*Monitor) SelfTest() error { return errors.ErrUnsupported }

// Subscribe fails.
func (*Monitor) Subscribe(on bool) error { return errors.ErrUnsupported }

// EachClosed fails.
func (*Monitor) EachClosed(visit func(*TCPSocket)) error { return errors.ErrUnsupported }

// Wait does nothing.
func (*Monitor) Wait(limit time.Duration) {}

// Close does nothing.
func (*Monitor) Close() {}
