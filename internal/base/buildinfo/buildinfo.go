// Package buildinfo tells which version of the module a program was built from.
package buildinfo

import (
	"regexp"
	"runtime/debug"
	"strings"
)

// Module is the path of weir's Go module.
const Module = "github.com/weir-run/weir"

// The values of main.version and main.commit if the linker has not set them.
const noVersion, noCommit = "dev", "unknown"

// commitLength is that of the commit in Go's pseudo-versions.
const commitLength = 12

// VersionAndCommit returns the version and commit that the linker has set, or else those that Go has recorded.
// `go install` of a tag records no commit.
func VersionAndCommit(version, commit string) (buildVersion, buildCommit string) {
	if info, ok := debug.ReadBuildInfo(); ok && (version == noVersion || commit == noCommit) {
		return fillFromBuildInfo(version, commit, info)
	}
	return version, commit
}

func fillFromBuildInfo(version, commit string, info *debug.BuildInfo) (buildVersion, buildCommit string) {
	if version == noVersion && strings.HasPrefix(info.Main.Version, "v") {
		version = info.Main.Version
	}
	if commit != noCommit {
		return version, commit
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			return version, s.Value[:min(len(s.Value), commitLength)]
		}
	}
	if pseudo := regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})$`).FindStringSubmatch(info.Main.Version); pseudo != nil {
		return version, pseudo[1]
	}
	return version, commit
}

// ModuleVersionQuery returns what follows the @ when the go command is to fetch the source of a build.
func ModuleVersionQuery(version, commit string) string {
	version = strings.TrimSuffix(strings.TrimSuffix(version, "+dirty"), "-dirty")
	// Versions that end in g and the commit, as those of git describe do, look like tags but are none.
	if regexp.MustCompile(`^v?\d+\.\d+\.\d+(-[\w.-]+)?$`).MatchString(version) && !strings.HasSuffix(version, "g"+commit) {
		return "v" + strings.TrimPrefix(version, "v")
	}
	if commit != noCommit {
		return commit
	}
	return "latest"
}

// InstallCommand returns the command that installs weir and fwatchdog of the same version as a build.
func InstallCommand(version, commit string) string {
	return "go install " + Module + "/cmd/...@" + ModuleVersionQuery(version, commit)
}
