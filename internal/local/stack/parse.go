package stack

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/quantity"
	"github.com/weir-run/weir/internal/base/spelling"
)

// Options say what a stack file is read for.
type Options struct {
	// LookupEnv returns the value of a variable, like os.LookupEnv. If it is nil, none is set.
	LookupEnv func(name string) (string, bool)
	// Cluster is true if the functions will run on a cluster, not on this machine. What faas-cli
	// accepts is then at most a warning, and PORT is a variable like any other.
	Cluster bool
	// Images is true if only the keys for building images are read. The others may need files and variables that a
	// build lacks. It needs Cluster.
	Images bool
	// Select, if it is set, chooses the functions that are read.
	Select func(name string) bool
}

var (
	topKeys = []string{"functions", "provider", "version", "configuration"}
	// localOnlyKeys only have an effect on this machine, and clusterOnlyKeys only on a cluster.
	localOnlyKeys   = []string{"url", "directory"}
	clusterOnlyKeys = []string{"limits", "requests", "constraints", "readonly_root_filesystem"}
	imageKeys       = []string{"lang", "handler", "image", "build_args", "build_options", "skip_build"}
	functionKeys    = slices.Concat(
		[]string{"fprocess", "environment", "environment_file", "labels", "annotations", "page_file", "namespace"}, localOnlyKeys,
		imageKeys, []string{"secrets"}, clusterOnlyKeys,
		[]string{"registry_auth", "build_secrets", "build_platforms", "platforms", "copy", "publish"},
	)
)

// maxMessages limits the errors, and the warnings, of a file.
const maxMessages = 100

// parser reads one stack file with its environment files.
type parser struct {
	Options
	file *File
	errs []string

	path              string // of the file that is being read
	inEnvironmentFile bool
	// unused is true below a key that has no effect here. Its mistakes are only warnings.
	unused bool
	// handlerVariables are the names in the environment of the current function.
	handlerVariables map[string]bool
	environmentFiles map[string][]variable
	templateSources  map[string]string // by name
	expanded         int
}

// Parse reads the content of the stack file with a path. The error lists all mistakes, one on each
// line. If there are any, the File has what could be read, or is nil.
func Parse(data []byte, path string, o Options) (*File, error) {
	if len(data) > MaxFileSize {
		return nil, fmt.Errorf("%s: %w", path, errTooLarge)
	}
	text := decodeText(data)
	p := &parser{Options: o, path: path, environmentFiles: map[string][]variable{}, templateSources: map[string]string{}}
	p.file = &File{Path: path, sources: map[string]string{path: text}}
	if root := p.parseDocument(text); root != nil {
		p.parseRoot(root)
	}
	if p.expanded > maxExpandedBytes {
		return nil, fmt.Errorf("%s: an alias contains itself, or aliases and variables expand to more than %d MiB", path, maxExpandedBytes>>20)
	}
	if len(p.errs) > 0 {
		if other := describeOtherFormat(path, text); other != "" && len(p.file.Functions) == 0 {
			return nil, fmt.Errorf("%s: %s", path, other)
		}
		return p.file, errors.New(strings.Join(p.errs, "\n"))
	}
	return p.file, nil
}

// addMessage adds a message to a list, unless it is already there: aliases repeat their mistakes.
func (p *parser) addMessage(list *[]string, line int, format string, args ...any) {
	if len(*list) == maxMessages {
		*list = append(*list, p.file.Path+": further messages are left out")
	} else if len(*list) < maxMessages {
		if message := (Position{p.path, line}).Sprintf(format, args...); !slices.Contains(*list, message) {
			*list = append(*list, message)
		}
	}
}

func (p *parser) warn(line int, format string, args ...any) {
	p.addMessage(&p.file.Warnings, line, format, args...)
}

func (p *parser) fail(line int, format string, args ...any) {
	if p.unused {
		p.warn(line, format, args...)
		return
	}
	p.addMessage(&p.errs, line, format, args...)
}

// reportUnknownKey reports an unknown key of the file or of a function. Extensions (x-…) are allowed.
func (p *parser) reportUnknownKey(e entry, known []string) {
	switch {
	case strings.HasPrefix(e.key, "x-"):
	case p.Cluster && !function.MeansKeys(e.key, e.value.Value) && !slices.ContainsFunc(e.value.Content, isKeysNode):
		p.warn(e.line, "%s", unknownKeyMessage(e, known))
	default:
		p.fail(e.line, "%s", unknownKeyMessage(e, known))
	}
}

func (p *parser) parseRoot(root *yaml.Node) {
	hasFunctions, hasProvider := false, false
	for _, e := range p.mappingEntries(entry{value: root}, "functions: with the functions below it") {
		p.unused = e.key != "functions" && slices.Contains(topKeys, e.key)
		switch e.key {
		case "functions":
			hasFunctions, p.file.unfinished = true, isNull(e.value)
			e.path = ""
			if e.value.Kind != yaml.MappingNode && !isNull(e.value) {
				p.reportWrongKind(entry{e.key, e.key, e.line, e.value}, "NAME: for each function, with its keys below it")
				continue
			}
			for _, f := range p.mappingEntries(e, "functions") {
				if p.Select == nil || p.Select(f.key) {
					p.parseFunction(f)
				}
			}
		case "version":
			if version := p.scalarText(e); !slices.Contains([]string{"", "1", "1.0"}, version) {
				p.warn(e.line, "version %s is unknown: the file is read as version 1.0", quoteForMessage(version))
			}
		case "provider":
			hasProvider = true
			p.parseProvider(e)
		case "configuration":
			p.parseConfiguration(e)
		default:
			if e.value.Anchor == "" { // otherwise it is there for its aliases
				p.reportUnknownKey(e, topKeys)
			}
		}
	}
	p.unused = false
	for _, f := range p.file.Functions {
		f.TemplateSource = p.templateSources[f.Lang]
		f.ForFaasCLI = hasProvider
	}
	if !hasFunctions && len(p.errs) == 0 {
		p.fail(0, "no functions: expected functions: with the functions below it")
	}
}

func (p *parser) parseProvider(e entry) {
	for _, field := range p.knownFields(e, "name", "gateway", "network") {
		if name := p.scalarText(field); field.key == "name" && !slices.Contains([]string{"", "openfaas", "faas", "weir"}, name) {
			p.warn(field.line, "provider.name is %s: the file is read as one for openfaas", quoteForMessage(name))
		}
	}
}

func (p *parser) parseConfiguration(e entry) {
	for _, field := range p.knownFields(e, "templates", "copy") {
		if field.key == "copy" {
			p.file.Copy = p.stringList(field, func(entry) {})
			continue
		}
		for _, template := range p.listItems(field) {
			values := map[string]string{}
			for _, field := range p.knownFields(template, "name", "source") {
				values[field.key] = p.scalarText(field)
			}
			p.templateSources[values["name"]] = cmp.Or(values["source"], DefaultTemplateSource)
		}
	}
}

func (p *parser) parseFunction(e entry) {
	f := &Function{Name: e.key, Position: Position{p.path, e.line}, Keys: map[string]Position{}}
	record := func(child entry) { f.Keys[strings.TrimPrefix(child.path, e.path+".")] = Position{p.path, child.line} }
	texts := func(pairs []entry) map[string]string {
		values := make(map[string]string, len(pairs))
		for _, pair := range pairs {
			record(pair)
			if isKeysAnnotation(pair.key) { // it may be a list
				values[pair.key] = strings.Join(p.stringList(pair, func(entry) {}), ",")
			} else {
				values[pair.key] = p.scalarText(pair)
			}
		}
		return values
	}
	var command, pageFile *entry
	var environment []entry
	var fromFiles []variable
	fields := p.mappingEntries(e, "the keys of a function, such as fprocess: COMMAND")
	for _, field := range fields {
		record(field)
		if p.Images && slices.Contains(functionKeys, field.key) && !slices.Contains(imageKeys, field.key) {
			continue
		}
		p.unused = p.isIgnoredKey(field)
		switch field.key {
		case "fprocess":
			command = &field
		case "environment":
			environment = p.keyValuePairs(field)
		case "environment_file":
			p.stringList(field, func(item entry) { fromFiles = append(fromFiles, p.readEnvironmentFile(field.path, item)...) })
		case "labels":
			f.Labels = texts(p.keyValuePairs(field))
		case "annotations":
			f.Annotations = texts(p.keyValuePairs(field))
		case "page_file":
			pageFile = &field
		case "build_args":
			f.BuildArgs = texts(p.keyValuePairs(field))
		case "build_options":
			if p.Images {
				f.BuildOptions = p.stringList(field, record)
			}
		case "skip_build":
			f.SkipBuild = p.Images && p.parseBool(field)
		case "namespace":
			f.Namespace = p.scalarText(field)
		case "url":
			f.URL = p.scalarText(field)
		case "directory":
			f.Directory = p.scalarText(field)
		case "lang":
			f.Lang = p.scalarText(field)
			if strings.EqualFold(f.Lang, "dockerfile") { // as in faas-cli
				f.Lang = "dockerfile"
			}
		case "handler":
			f.Handler = p.scalarText(field)
		case "image":
			f.Image = p.scalarText(field)
		case "secrets":
			f.Secrets = p.stringList(field, record)
		case "constraints":
			f.Constraints = p.stringList(field, record)
		case "limits":
			f.Limits = p.parseResources(field, record)
		case "requests":
			f.Requests = p.parseResources(field, record)
		case "readonly_root_filesystem":
			f.ReadOnlyRootFilesystem = p.parseBool(field)
		default:
			if !slices.Contains(functionKeys, field.key) {
				p.reportUnknownKey(field, functionKeys)
			}
		}
	}
	p.unused = false

	// A command comes last, because its variables may be those of the handler.
	p.handlerVariables = map[string]bool{}
	for _, pair := range environment {
		p.handlerVariables[pair.key] = true
	}
	for _, v := range fromFiles {
		p.handlerVariables[v.name] = true
	}
	if len(p.handlerVariables) > 0 {
		f.Environment = texts(environment)
	}
	for _, v := range fromFiles {
		f.Environment[v.name], f.Keys["environment."+v.name] = v.value, v.at
	}
	p.checkVariableSizes(f)
	if command != nil {
		f.Fprocess = p.scalarText(*command)
		p.checkShellOperators(command.line, command.path, f.Fprocess)
		if p.Cluster && strings.Contains(f.Fprocess, "$PORT") && !inlineScriptPattern.MatchString(f.Fprocess) {
			p.warn(command.line, "%s: weir replaces $PORT only on this machine: for a cluster, write ${PORT:-5000} and set upstream_url to that port", quoteForMessage(command.path))
		}
	}
	for _, pair := range environment {
		if command == nil && isCommandKey(pair.key) {
			p.checkShellOperators(pair.line, pair.path, f.Environment[pair.key])
		}
	}
	if pageFile != nil {
		p.applyPageFile(f, *pageFile)
	}
	p.rejectMisplacedKeys(f, fields)
	p.setDirectory(f)
	p.setSecretFiles(f)
	p.file.Functions = append(p.file.Functions, f)
}

// isIgnoredKey reports whether a key of a function has no effect here. It adds a note if the user may
// expect one.
func (p *parser) isIgnoredKey(e entry) bool {
	switch {
	case p.Images:
		return false
	case p.Cluster && slices.Contains(localOnlyKeys, e.key):
		p.addMessage(&p.file.Notes, e.line, "%s has no effect on a cluster", quoteForMessage(e.path))
	case !p.Cluster && (e.key == "requests" || e.key == "secrets"): // a function can run without them, so a mistake is only a warning
	case !p.Cluster && slices.Contains(clusterOnlyKeys, e.key):
		p.addMessage(&p.file.Notes, e.line, "%s has no effect on local functions", quoteForMessage(e.path))
	case p.Cluster:
		return e.key == "handler" || e.key == "build_args"
	default:
		return e.key == "image" || e.key == "build_args"
	}
	return true
}

// parseResources reads limits or requests.
func (p *parser) parseResources(e entry, record func(entry)) *Resources {
	r := &Resources{}
	for _, field := range p.knownFields(e, "memory", "cpu", "nvidia.com/gpu", "amd.com/gpu", "intel.com/gpu") {
		record(field)
		amount := p.scalarText(field)
		var mistake *quantity.ValidationError
		switch field.key {
		case "memory":
			r.Memory, mistake = amount, quantity.CheckMemory(amount, e.key == "limits")
		case "cpu":
			r.CPU, mistake = amount, quantity.CheckCPU(amount)
		case "nvidia.com/gpu":
			r.NvidiaGPU = amount
		case "amd.com/gpu":
			r.AmdGPU = amount
		case "intel.com/gpu":
			r.IntelGPU = amount
		}
		if mistake != nil && mistake.Fatal {
			p.fail(field.line, "%s %.100q: %s", quoteForMessage(field.path), amount, quoteForMessage(mistake.Text))
		} else if mistake != nil {
			p.warn(field.line, "%s %.100q: %s", quoteForMessage(field.path), amount, quoteForMessage(mistake.Text))
		}
	}
	return r
}

func (p *parser) parseBool(e entry) bool {
	text := p.scalarText(e)
	value, ok := spelling.ParseBool(text)
	if !ok && text != "" {
		p.fail(e.line, "%s: expected true or false, but found %s", quoteForMessage(e.path), quoteForMessage(text))
	}
	return value
}

// setDirectory makes the working directory absolute.
func (p *parser) setDirectory(f *Function) {
	given := f.Directory
	dir, err := filepath.Abs(p.resolveStackRelativePath(cmp.Or(given, ".")))
	if err != nil {
		p.fail(f.PositionOf("directory").Line, "%s.directory: %v", quoteForMessage(f.Name), err)
	} else if info, err := os.Stat(dir); given != "" && !p.Cluster && (err != nil || !info.IsDir()) {
		p.warn(f.PositionOf("directory").Line, "%s.directory: %s is not a directory, so the function cannot start in it", quoteForMessage(f.Name), quoteForMessage(dir))
	}
	f.Directory = dir
}

// resolveStackRelativePath resolves a path that is relative to the directory of the stack file.
func (p *parser) resolveStackRelativePath(path string) string {
	if filepath.IsAbs(path) || strings.Contains(p.file.Path, "://") {
		return path
	}
	return filepath.Join(filepath.Dir(p.file.Path), path)
}
