package fork

import "golang.org/x/sys/unix"

// fionread returns the number of bytes that can be read.
const fionread = unix.TIOCINQ
