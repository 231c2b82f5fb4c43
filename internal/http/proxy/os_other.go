//go:build !linux

package proxy

import "time"

// Other systems than Linux do not have these options. Without them, machines that fail are
// detected by keep-alive probes only, and requests that may
// not be repeated fail if the server closes a reused connection at the same moment.

func setUserTimeout(fd int, timeout time.Duration) {}

func waitsForLivePeer(fd int) bool { return false }

func bytesAcked(fd int) (n int64, ok bool) { return 0, false }
