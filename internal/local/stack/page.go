package stack

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/weir-run/weir/internal/base/function"
)

// ReadPage returns the value of weir/page for an HTML file. The error names the file.
func ReadPage(path string) (html string, _ error) {
	data, err := readFile(path)
	if errors.Is(err, errTooLarge) {
		return "", fmt.Errorf("%s: expected at most %d KiB of HTML", path, function.MaxPageSize>>10)
	} else if err != nil {
		return "", err
	}
	html = string(data)
	if !utf8.Valid(data) { // as with the byte order mark of UTF-16
		html = decodeText(data)
	}
	if strings.ContainsRune(html, 0) {
		return "", fmt.Errorf("%s: expected HTML in UTF-8, without NUL bytes", path)
	}
	if err := function.CheckPage(html); err != nil {
		return "", fmt.Errorf("%s: expected %w", path, err)
	}
	return html, nil
}

// applyPageFile sets weir/page to the file that the key page_file names.
func (p *parser) applyPageFile(f *Function, key entry) {
	name := p.scalarText(key)
	if name == "" {
		return
	}
	if f.Annotations[function.PageAnnotation] != "" {
		p.fail(key.line, "%s: the annotation %s is set too: remove one of them", quoteForMessage(key.path), function.PageAnnotation)
		return
	}
	path := p.resolveStackRelativePath(name)
	p.file.sources[path] = decodeText(readRegularFile(path)) // so that weir up notices a change
	html, err := ReadPage(path)
	if err != nil {
		p.fail(key.line, "%s: %v", quoteForMessage(key.path), err)
		return
	}
	p.countExpansion(len(html))
	if f.Annotations == nil {
		f.Annotations = map[string]string{}
	}
	f.Annotations[function.PageAnnotation] = html
}
