// Package settingstest is for the tests that check and document a struct of settings.
package settingstest

import (
	"cmp"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/settings"
)

// Markdown returns a description for the documentation.
func Markdown(desc string) string {
	return regexp.MustCompile(`'([^' ]+)'`).ReplaceAllString(desc, "`$1`")
}

// Kind returns the type of the setting for the documentation.
func Kind(s settings.Setting) string {
	name := s.Type.Name()
	return cmp.Or(map[string]string{
		"string": "text", "Mode": "text", "logLevel": "choice", "int": "number", "int64": "bytes", "maxInflightSetting": "number or auto",
	}[name], strings.ToLower(name))
}

// Bounds returns the valid range as a suffix for Kind, or "" if low is empty. high is empty if there is no maximum.
func Bounds(low, high string) string {
	switch {
	case low == "":
		return ""
	case high == "":
		return ", at least `" + low + "`"
	}
	return ", `" + low + "` to `" + high + "`"
}

// CompareLoaders checks that Load and LoadFromProcessEnv agree on every setting of T.
func CompareLoaders[T any](t *testing.T, prefix string) {
	for _, value := range []string{"", "0", "010", "-1", "30", "1m30s", "1.5", "2Mi", "80%", "yes", "off", "auto:4", "debug", "http", "a 'b c'"} {
		for _, namePrefix := range []string{"", prefix + "_"} {
			t.Run(namePrefix+value, func(t *testing.T) {
				var direct, own T
				for _, s := range settings.List(&own) {
					t.Setenv(namePrefix+strings.ToUpper(s.Names[0]), value)
				}
				before := os.Environ()
				env := settings.ParseEnviron(before)
				settings.Load(&direct, prefix, true, env)
				settings.LoadFromProcessEnv(&own, prefix, true, env)
				if !reflect.DeepEqual(direct, own) {
					t.Errorf("Load:    %+v\nLoadOwn: %+v", direct, own)
				}
				if !slices.Equal(before, os.Environ()) {
					t.Error("the environment has changed")
				}
			})
		}
	}
}
