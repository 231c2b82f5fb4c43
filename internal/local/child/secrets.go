package child

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// newSecretsDir returns the place for the links to secrets, or nil. It is not among the temporary files: a cleaner would take
// the secrets from running replicas, and another user could then put others under the same path.
func newSecretsDir(stateDir string) *instanceDir {
	parent, err := filepath.Abs(filepath.Join(stateDir, "secret-links"))
	if stateDir == "" || err != nil {
		return nil
	}
	return &instanceDir{parent: parent}
}

// provideSecrets gives the replica with tempDir a directory with only its own secrets. With links, no copy of a value
// can stay behind, and a new value needs no restart.
func (m *Machine) provideSecrets(files []string, tempDir string) (dir string, err error) {
	if m.secretsDir != nil {
		dir, err = m.addSecretsDir(filepath.Base(tempDir))
		if err == nil {
			err = linkSecrets(files, dir)
		}
		if err == nil {
			return dir, nil
		}
		m.secretsWarning.Do(func() {
			m.cfg.Log.Warn("replicas get their secrets through TMPDIR, and lose them if that is cleaned: set WEIR_DATA_DIR to a writable directory without spaces", "error", err)
		})
	}
	dir = filepath.Join(tempDir, "secrets")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	return dir, linkSecrets(files, dir)
}

// addSecretsDir refuses a path with a space, because scripts use $WEIR_SECRETS_DIR without quotes.
func (m *Machine) addSecretsDir(name string) (string, error) {
	if strings.Contains(m.secretsDir.parent, " ") {
		return "", fmt.Errorf("%q contains a space", m.secretsDir.parent)
	}
	return m.secretsDir.add(name)
}

// linkSecrets fills dir, or removes it after an error.
func linkSecrets(files []string, dir string) error {
	for _, file := range files {
		if err := os.Symlink(file, filepath.Join(dir, filepath.Base(file))); err != nil {
			_ = os.RemoveAll(dir)
			return err
		}
	}
	return nil
}
