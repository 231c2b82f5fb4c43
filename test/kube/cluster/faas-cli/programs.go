//go:build programs

// Package faascli imports the program that make e2e-smoke-deps builds from this module.
package faascli

import _ "github.com/openfaas/faas-cli"
