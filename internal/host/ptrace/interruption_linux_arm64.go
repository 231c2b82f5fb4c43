package ptrace

// HideInterruption cannot repeat a call that returns EINTR, because that has replaced its first argument.
func HideInterruption(int) {}
