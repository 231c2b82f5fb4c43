//go:build !linux

package proctable

func isSubreaper() bool { return false }
