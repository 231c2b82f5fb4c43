// Package stack reads stack files, in the format of faas-cli. It is the only reader, so that a file
// means the same to weir up, weir generate and the local provider.
package stack

import (
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// ImagesFile is the file beside the stack file in which weir build records its pushes.
const ImagesFile = "weir-images.json"

// File is the content of a stack file.
type File struct {
	// Path is the path as the user has given it. It is empty if the functions come from no file.
	Path string
	// Functions are in the order of the file.
	Functions []*Function
	// Copy is configuration.copy: paths that a build adds to each handler.
	Copy []string
	// Warnings are about what is probably a mistake, and Notes about keys that have no effect here.
	// Each begins with its position.
	Warnings, Notes []string
	// Unbuilt are the functions whose first build has failed. They are not among Functions.
	Unbuilt []*Function

	// sources has the text of the stack file and its environment files by path, "" for a missing one.
	sources map[string]string
	// unfinished is true if nothing follows the key functions.
	unfinished bool
}

// Function is a function of a stack file. Only Name is required.
type Function struct {
	Name string
	// Namespace is empty for the default namespace.
	Namespace string

	// Fprocess is the command of the handler, as a line that fwatchdog splits.
	Fprocess string
	// Command is the command of the handler as a list of arguments. It takes the place of Fprocess.
	Command []string
	// URL is the address of a function that runs elsewhere.
	URL string
	// Directory is the absolute path of the working directory. Empty is that of weir.
	Directory string
	// Environment includes the variables of the environment files. Values may contain $PORT.
	Environment map[string]string
	Labels      map[string]string
	Annotations map[string]string
	// Secrets are names. SecretFiles are their absolute paths on this machine, sorted; a file may be missing.
	Secrets, SecretFiles []string

	// Lang, Handler and BuildArgs are for builds.
	Lang      string
	Handler   string
	BuildArgs map[string]string
	// BuildOptions name sets of system packages in template.yml. They and SkipBuild are only read with Options.Images.
	BuildOptions []string
	SkipBuild    bool
	// TemplateSource is set if configuration.templates lists Lang: a repository, or DefaultTemplateSource.
	TemplateSource string
	// ForFaasCLI is true if the file has the key provider, which only faas-cli needs.
	ForFaasCLI bool
	// BuildPort is true if the build has chosen the fixed port of the server. The next build has another one.
	BuildPort bool
	// BuildError is why the latest build has failed, or "". The other fields then describe an earlier build.
	BuildError string
	// Files is nil unless Directory is a build.
	Files HandlerFiles

	// The other settings are for clusters.
	Image                  string
	Constraints            []string
	Limits, Requests       *Resources
	ReadOnlyRootFilesystem bool

	// Position is that of the function's name.
	Position Position
	// Keys has the position of each key that the file sets, such as "limits" and "limits.memory".
	Keys map[string]Position
}

// HandlerFiles are the files that a handler writes into the directory of one build. The methods may take a while.
type HandlerFiles interface {
	// Exist reports whether there are any.
	Exist() bool
	// Enter is called before a process starts. It fetches the files from the function's builds that have no process.
	Enter()
	// Leave is called when the process has ended. served is false if it has failed to start.
	Leave(served bool)
}

// UsesTemplate reports whether a template wraps the function's handler. With lang: dockerfile, the whole program is the user's.
func (f *Function) UsesTemplate() bool {
	return f.Lang != "" && f.Lang != "dockerfile" && f.Handler != ""
}

// DefaultTemplateSource is the source of a template that is listed without one: the store of OpenFaaS.
const DefaultTemplateSource = "store"

// Resources are the limits or requests of a container.
type Resources struct {
	Memory, CPU                 string
	NvidiaGPU, AmdGPU, IntelGPU string
}

// PositionOf returns the position of a key, such as PositionOf("labels", "weir/max"). If the file does not set the
// key, it is the position of the nearest key above it, or that of the function.
func (f *Function) PositionOf(path ...string) Position {
	for ; len(path) > 0; path = path[:len(path)-1] {
		if p, ok := f.Keys[strings.Join(path, ".")]; ok {
			return p
		}
	}
	return f.Position
}

// PositionOfVariable returns the position of a variable of the environment, which may be fprocess.
func (f *Function) PositionOfVariable(name string) Position {
	if p, ok := f.Keys["fprocess"]; ok && name == "fprocess" {
		return p
	}
	if p, ok := f.Keys["environment."+name]; ok {
		return p
	}
	return f.Position
}

// PositionOfSetting returns the position of an invalid label or annotation.
func (f *Function) PositionOfSetting(s function.InvalidSetting) Position {
	if strings.HasSuffix(s.Object, "label") {
		return f.PositionOf("labels", s.Key)
	}
	return f.PositionOf("annotations", s.Key)
}

// Clone returns a copy whose fields and maps may be changed.
func (f *Function) Clone() *Function {
	c := *f
	c.Environment, c.Labels, c.Annotations = maps.Clone(f.Environment), maps.Clone(f.Labels), maps.Clone(f.Annotations)
	c.BuildArgs, c.Keys = maps.Clone(f.BuildArgs), maps.Clone(f.Keys)
	return &c
}

// Position is a place in a file of the user. The zero value is for what comes from no file.
type Position struct {
	File string
	Line int // 0 if it is unknown
}

// String returns FILE:LINE.
func (p Position) String() string {
	if p.Line == 0 {
		return p.File
	}
	return p.File + ":" + strconv.Itoa(p.Line)
}

// Sprintf formats a message, with the position before it if there is one.
func (p Position) Sprintf(format string, args ...any) string {
	return p.Errorf(format, args...).Error()
}

// Errorf is like Sprintf, but returns an error.
func (p Position) Errorf(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if p.File == "" {
		return err
	}
	return fmt.Errorf("%s: %w", p, err)
}
