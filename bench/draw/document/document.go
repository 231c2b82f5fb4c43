// Package document writes generated diagrams into a directory, and a generated table into a
// document.
package document

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/weir-run/weir/bench/draw/chart"
)

// Content is the generated content.
type Content struct {
	// The table is written between <!-- Marker:begin --> and <!-- Marker:end -->.
	Marker string
	Table  string
	// Diagrams are stored in files with these names.
	Diagrams map[string]chart.Chart
}

// Main is the main function of a program with two arguments: the directory of the diagrams,
// which may also contain its data, and the document.
func Main(draw func(dir string) (Content, error)) {
	name := filepath.Base(os.Args[0])
	if len(os.Args) != 3 {
		fmt.Fprintf(os.Stderr, "usage: %s DIRECTORY DOCUMENT\n", name)
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2], draw); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

func write(dir, document string, draw func(dir string) (Content, error)) error {
	d, err := draw(dir)
	if err != nil {
		return err
	}
	return d.Write(dir, document)
}

// Write writes the diagrams into dir, and the table into the document.
func (d Content) Write(dir, document string) error {
	files, err := d.Files(dir, document)
	if err != nil {
		return err
	}
	for path, content := range files {
		if err := os.WriteFile(path, content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Files returns the contents of all files by path: the diagrams, and the document with the
// new table.
func (d Content) Files(dir, document string) (map[string][]byte, error) {
	text, err := os.ReadFile(document)
	if err != nil {
		return nil, err
	}
	text, err = replaceTable(text, d.Marker, d.Table)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", document, err)
	}
	files := map[string][]byte{document: text}
	for name, diagram := range d.Diagrams {
		files[filepath.Join(dir, name)], err = diagram.Draw()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return files, nil
}

var errNoMarkers = errors.New("no markers for the table")

// replaceTable replaces the text between the markers of a document.
func replaceTable(document []byte, marker, table string) ([]byte, error) {
	begin, end := "<!-- "+marker+":begin -->\n", "<!-- "+marker+":end -->"
	head, rest, ok := strings.Cut(string(document), begin)
	_, tail, ok2 := strings.Cut(rest, end)
	if !ok || !ok2 {
		return nil, fmt.Errorf("%w: expected the lines %s and %s", errNoMarkers, strings.TrimSpace(begin), end)
	}
	return []byte(head + begin + table + end + tail), nil
}
