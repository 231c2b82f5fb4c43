//go:build !linux

package activity

import "github.com/weir-run/weir/internal/host/proctable"

func notifyOnArrival(owners *proctable.Sockets, sockets []socket, ring func()) (stop func()) {
	return nil
}

type arrivalCounter struct{}

func startArrivalCounter(owners *proctable.Sockets, listeners []socket) *arrivalCounter { return nil }

func (*arrivalCounter) stopAndCount() (arrivals int) { return 0 }
