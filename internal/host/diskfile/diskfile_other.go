//go:build !linux

// Package diskfile makes temporary files that have no name, and take no memory.
package diskfile

// Check accepts every directory, because this system makes no such files.
func Check(string) error { return nil }
