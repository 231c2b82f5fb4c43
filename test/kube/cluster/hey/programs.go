//go:build programs

// Package hey imports the program that make e2e-deps builds from this module.
package hey

import _ "github.com/rakyll/hey"
