//go:build !linux

package activity

import "github.com/weir-run/weir/internal/host/proctable"

func notifyOnArrival(*proctable.Sockets, []socket, func()) (stop func()) { return nil }

type arrivalCounter struct{}

func startArrivalCounter(*proctable.Sockets, []socket) *arrivalCounter { return nil }

func (*arrivalCounter) stopAndCount() (arrivals int) { return 0 }
