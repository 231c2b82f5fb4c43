//go:build !linux

// Package diskfile makes temporary files that have no name, and take no memory.
package diskfile

// CheckDir accepts every directory, because this system makes no such files.
func CheckDir(dir string) error { return nil }
