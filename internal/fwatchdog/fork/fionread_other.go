//go:build !linux

package fork

// fionread returns the number of bytes that can be read. It is FIONREAD of macOS and the BSDs.
const fionread = 0x4004667f
