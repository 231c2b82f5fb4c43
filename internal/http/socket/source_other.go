//go:build !linux

package socket

func choosePortAtConnect(uintptr) {}
