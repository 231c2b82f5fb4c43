package install_test

import (
	"os"
	"path/filepath"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestPackagesInstallCompletion runs the hooks of .goreleaser.yaml, and checks that each package gets the script of each
// shell at the path where that shell looks for it.
func TestPackagesInstallCompletion(t *testing.T) {
	t.Parallel()
	var config struct {
		Before struct{ Hooks []string }
		Nfpms  []struct {
			Contents []struct{ Src, Dst, Packager string }
		}
	}
	if err := yaml.Unmarshal([]byte(readPage(t, ".goreleaser.yaml")), &config); err != nil {
		t.Fatal(err)
	}
	weir, dir := programtest.BuildWeir(t), t.TempDir()
	for _, hook := range config.Before.Hooks {
		command(t, dir, []string{"WEIR=" + weir}, programtest.File(hook))
	}
	for _, want := range []struct{ packager, shell, path string }{
		{"deb", "bash", "/usr/share/bash-completion/completions/weir"},
		{"rpm", "bash", "/usr/share/bash-completion/completions/weir"},
		{"deb", "zsh", "/usr/share/zsh/vendor-completions/_weir"},
		{"rpm", "zsh", "/usr/share/zsh/site-functions/_weir"},
		{"deb", "fish", "/usr/share/fish/vendor_completions.d/weir.fish"},
		{"rpm", "fish", "/usr/share/fish/vendor_completions.d/weir.fish"},
	} {
		script, err := []byte(nil), os.ErrNotExist
		for _, file := range config.Nfpms[0].Contents {
			if file.Dst == want.path && (file.Packager == "" || file.Packager == want.packager) {
				script, err = os.ReadFile(filepath.Join(dir, file.Src))
			}
		}
		if err != nil || string(script) != command(t, dir, nil, weir, "completion", want.shell)+"\n" {
			t.Errorf("%s in the %s package is not the output of weir completion %s (%v)", want.path, want.packager, want.shell, err)
		}
	}
}
