package ptrace

import "golang.org/x/sys/unix"

const nativeArch = unix.AUDIT_ARCH_AARCH64

// HideInterruption cannot repeat a call that returns EINTR, because that has replaced its first argument.
func HideInterruption(int) {}
