package buildinfo

import (
	"runtime/debug"
	"strings"
	"testing"
)

func TestComplete(t *testing.T) {
	const pseudo, revision = "v0.1.1-0.20261226055517-52eb8b2a1c3d", "52eb8b2a1c3d4e5f60718293a4b5c6d7e8f90123"
	for _, c := range []struct{ linked, module, revision, want string }{
		{"dev unknown", "v1.2.3", "", "v1.2.3 unknown"},
		{"dev unknown", pseudo, "", pseudo + " 52eb8b2a1c3d"},
		{"dev unknown", "v0.0.0-20261226055517-52eb8b2a1c3d", "", "v0.0.0-20261226055517-52eb8b2a1c3d 52eb8b2a1c3d"},
		{"dev unknown", "v1.2.3+dirty", revision, "v1.2.3+dirty 52eb8b2a1c3d"},
		{"dev unknown", "(devel)", "", "dev unknown"},
		{"dev unknown", "", "", "dev unknown"},
		{"1.0.0 abcdef0", pseudo, revision, "1.0.0 abcdef0"},
		{"1.0.0 unknown", pseudo, revision, "1.0.0 52eb8b2a1c3d"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: c.module}}
		if c.revision != "" {
			info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: c.revision}}
		}
		version, commit, _ := strings.Cut(c.linked, " ")
		if version, commit = fillFromBuildInfo(version, commit, info); version+" "+commit != c.want {
			t.Errorf("%+v: got %s %s", c, version, commit)
		}
	}
}

func TestInstallCommand(t *testing.T) {
	for build, want := range map[string]string{
		"v1.2.3 unknown":     "v1.2.3",
		"1.2.3 52eb8b2":      "v1.2.3", // a release
		"1.2.3-rc.1 52eb8b2": "v1.2.3-rc.1",
		"v0.0.0-20261226055517-52eb8b2a1c3d+dirty 52eb8b2a1c3d": "v0.0.0-20261226055517-52eb8b2a1c3d",
		"v1.2.3-dirty 52eb8b2":            "v1.2.3", // make build
		"v1.2.3-4-g52eb8b2-dirty 52eb8b2": "52eb8b2",
		"52eb8b2 52eb8b2":                 "52eb8b2",
		"1.2.4-dev.g52eb8b2 52eb8b2":      "52eb8b2", // make release-snapshot
		"dev unknown":                     "latest",
	} {
		version, commit, _ := strings.Cut(build, " ")
		if got := InstallCommand(version, commit); got != "go install github.com/weir-run/weir/cmd/...@"+want {
			t.Errorf("%s: %s, want @%s", build, got, want)
		}
	}
}
