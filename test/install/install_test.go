// Package install_test tests the programs as `go install` creates them.
package install_test

const module = "github.com/weir-run/weir"
