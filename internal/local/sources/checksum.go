package sources

import (
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/weir-run/weir/internal/local/stack"
)

// Checksum identifies the listed sources that Git does not ignore. It is the same in each clone of the project.
func (l *Listing) Checksum() (string, error) {
	sum := sha256.New()
	for _, path := range slices.Sorted(maps.Keys(l.entries)) {
		if l.entries[path].mode.IsDir() || !l.isSource(path) || l.ignored.Match(path) {
			continue
		}
		if err := DescribeFile(sum, path, l.entries[path].real); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil)), nil
}

// DescribeFile writes a line with a name, and with what Git would store of the file at a path.
func DescribeFile(w io.Writer, name, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	content := sha256.New()
	if _, err := io.Copy(content, file); err != nil {
		return err
	}
	_, err = fmt.Fprintf(w, "%q %o %x\n", name, PublicMode(info.Mode()), content.Sum(nil))
	return err
}

// PublicMode returns the permissions that a file or directory usually has in a new clone.
func PublicMode(mode fs.FileMode) fs.FileMode {
	if mode&0o100 != 0 {
		return 0o755
	}
	return 0o644
}

// Secrets returns the listed files that are secrets of the project. Links and explicit paths can lead to them.
func (l *Listing) Secrets() (paths []string) {
	dir := filepath.Join(l.root, stack.SecretsDir)
	secrets := []string{dir}
	names, _ := os.ReadDir(dir)
	for _, name := range names { // the directory, and each secret, may be a link
		if real, err := filepath.EvalSymlinks(filepath.Join(dir, name.Name())); err == nil {
			secrets = append(secrets, real)
		}
	}
	for path, e := range l.entries {
		if !e.mode.IsDir() && slices.ContainsFunc(secrets, func(secret string) bool { return isWithin(secret, e.real) }) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}
