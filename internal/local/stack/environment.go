package stack

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"runtime"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/base/contract"
)

// variable is a variable of an environment file.
type variable struct {
	name, value string
	at          Position
}

// maxVariableSize is for a name and its value. Linux passes a process no longer NAME=VALUE than 128 KiB, and a local
// replica gets each variable also with a prefix.
const maxVariableSize = 128<<10 - len(contract.HandlerEnvPrefix+"=\x00")

// checkVariableSizes names the variables with which no process of f could start.
func (p *parser) checkVariableSizes(f *Function) {
	if !p.Cluster && runtime.GOOS != "linux" {
		return
	}
	messages := &p.errs
	if p.Cluster {
		messages = &p.file.Warnings
	}
	for _, name := range slices.Sorted(maps.Keys(f.Environment)) {
		if size := len(f.Environment[name]); len(name)+size > maxVariableSize {
			at := f.Keys["environment."+name]
			p.path = at.File
			p.addMessage(messages, at.Line, "%s: the value has %d bytes, but a process cannot start with a variable of 128 KiB: put the value into a file, and pass its path", quoteForMessage(name), size)
			p.path = p.file.Path
		}
	}
}

// readEnvironmentFile returns the variables of the file that is item of the list with the path key.
func (p *parser) readEnvironmentFile(key string, item entry) []variable {
	path := p.findEnvironmentFile(key, item)
	variables, known := p.environmentFiles[path]
	if !known {
		data, err := readFile(path)
		p.file.sources[path] = decodeText(data)
		switch {
		case errors.Is(err, fs.ErrNotExist) && !p.Cluster:
			p.fail(item.line, "%s: %s does not exist: create it, even if it stays empty, or remove it from the list", quoteForMessage(key), quoteForMessage(path))
		case err != nil:
			p.fail(item.line, "%s: %s", quoteForMessage(key), quoteForMessage(err.Error()))
		default:
			p.countExpansion(len(data))
			p.path, p.inEnvironmentFile = path, true
			variables = p.parseEnvironmentFile(p.file.sources[path])
			p.path, p.inEnvironmentFile = p.file.Path, false
		}
		p.environmentFiles[path] = variables
	}
	for _, v := range variables {
		if !p.countExpansion(len(v.name) + len(v.value)) {
			return nil
		}
	}
	return variables
}

// findEnvironmentFile looks next to the stack file, and in the working directory as faas-cli does.
func (p *parser) findEnvironmentFile(key string, item entry) (foundPath string) {
	path := p.resolveStackRelativePath(item.key)
	here, err := os.Stat(item.key)
	if err != nil {
		return path
	}
	there, err := os.Stat(path)
	switch {
	case err != nil:
		return item.key
	case p.Cluster && !os.SameFile(here, there):
		p.warn(item.line, "%s: %s of the working directory is used, as in faas-cli, but weir up uses %s", quoteForMessage(key), quoteForMessage(item.key), quoteForMessage(path))
		return item.key
	}
	return path
}

// parseEnvironmentFile reads the text of an environment file: YAML with the key environment, or NAME=VALUE.
func (p *parser) parseEnvironmentFile(text string) (variables []variable) {
	if dotenvStartPattern.MatchString(text) {
		return p.parseDotenv(text)
	}
	root := p.parseDocument(text)
	if root == nil {
		return nil
	}
	if root.Value != "" { // reportWrongKind would print it, and it may be a secret
		p.fail(root.Line, "expected environment: with the variables below it, or NAME=VALUE on each line")
		return nil
	}
	for _, field := range p.knownFields(entry{value: root}, "environment") {
		for _, pair := range p.keyValuePairs(field) {
			value := p.scalarText(pair)
			if pair.value.Style&yaml.SingleQuotedStyle == 0 {
				p.checkLiteralVariables(pair.line, pair.key, value, nil)
			}
			variables = append(variables, variable{name: pair.key, value: value, at: Position{p.path, pair.line}})
		}
	}
	return variables
}
