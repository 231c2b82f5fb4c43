//go:build !linux

package activity

import "github.com/weir-run/weir/internal/host/proctable"

func ringOnArrival(*proctable.Sockets, []socket, func()) (stop func()) { return nil }

type tripwire struct{}

func layTripwire(*proctable.Sockets, []socket) *tripwire { return nil }

func (*tripwire) remove() (arrivals int) { return 0 }
