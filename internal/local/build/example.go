package build

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Example returns the files with which a new handler begins. A template in the project takes precedence over a built-in one.
func Example(projectDir, lang string) (files fs.FS, template Template, _ error) {
	dir, err := templatePath(lang)
	if err != nil {
		return nil, template, err
	}
	dir = filepath.Join(projectDir, dir)
	files = os.DirFS(dir)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		if !slices.Contains(BuiltInNames(), lang) {
			return nil, template, fmt.Errorf("unknown template %.100q: expected %s, or a folder in %s", lang, strings.Join(BuiltInNames(), ", "), filepath.Dir(dir))
		}
		files, _ = fs.Sub(BuiltInTemplates(), lang) // the name is valid
	}
	text, err := fs.ReadFile(files, "template.yml")
	if err == nil {
		err = yaml.Unmarshal(text, &template)
	}
	if err != nil {
		return nil, template, fmt.Errorf("%s: %w", dir, err)
	}
	files, err = fs.Sub(files, defaultHandlerFolder) // as in faas-cli, whatever handler_folder says
	return files, template, err
}
