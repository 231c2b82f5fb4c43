// Command weir is a gateway and autoscaler for functions, which are ordinary
// Deployments on Kubernetes or processes on this machine. docs/reference/weir-settings.md
// lists its settings, all of which are environment variables.
package main

import (
	"os"
	_ "time/tzdata" // for schedules with time zones: an image from scratch has no zone files

	_ "golang.org/x/crypto/x509roots/fallback" // for HTTPS: an image from scratch has no CA certificates

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/internal/command/cli"
	"github.com/weir-run/weir/internal/command/server"
)

var version, commit = "dev", "unknown" // set by the linker

func main() {
	version, commit := buildinfo.VersionAndCommit(version, commit)
	os.Exit(cli.Main(os.Args[1:], server.Options{Version: version, Commit: commit}))
}
