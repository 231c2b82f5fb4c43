//go:build !race

package programtest

// Race reports whether the race detector is on. It makes programs slower, and they need much
// more memory.
const Race = false
