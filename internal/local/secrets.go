package local

import (
	"os"
	"path/filepath"
)

// secretsDir returns where a replica with a temporary directory finds its secrets.
func secretsDir(tempDir string) string { return filepath.Join(tempDir, "secrets") }

// linkSecrets gives a replica a directory with only its own secrets. With links, no copy of a value
// can stay behind, and a new value needs no restart.
func linkSecrets(files []string, tempDir string) error {
	if len(files) == 0 {
		return nil
	}
	dir := secretsDir(tempDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for _, file := range files {
		if err := os.Symlink(file, filepath.Join(dir, filepath.Base(file))); err != nil {
			return err
		}
	}
	return nil
}
