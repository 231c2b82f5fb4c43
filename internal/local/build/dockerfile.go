package build

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/buildkit/frontend/dockerfile/shell"

	"github.com/weir-run/weir/internal/base/mask"
)

// stageConfig has the settings of a stage of a Dockerfile. RUN instructions are not executed.
type stageConfig struct {
	env     map[string]string
	workdir string
	command []string // ENTRYPOINT and CMD
	copies  []copyInstruction
}

// copyInstruction is a COPY instruction: from is in the build context, to is an absolute path.
type copyInstruction struct{ from, to string }

// readDockerfile returns the last stage of a Dockerfile.
func readDockerfile(file string, args map[string]string) (*stageConfig, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("the template has no Dockerfile, which contains the settings of fwatchdog")
	} else if err != nil {
		return nil, err
	}
	parsed, err := parser.Parse(strings.NewReader(string(text)))
	if err != nil {
		return nil, fmt.Errorf("the Dockerfile: %w", err)
	}
	stages, globals, err := instructions.Parse(parsed.AST, nil)
	if err != nil {
		return nil, fmt.Errorf("the Dockerfile: %w", err)
	}
	d := &dockerfile{lex: shell.NewLex(parsed.EscapeToken), args: args, globals: map[string]string{}, stages: map[string]*stageConfig{}}
	for _, arg := range globals {
		d.addArgs(d.globals, &arg)
	}
	last := new(stageConfig)
	for _, stage := range stages {
		base, err := d.expand(stage.BaseName, d.globals)
		if err != nil {
			return nil, fmt.Errorf("the Dockerfile: %w", err)
		}
		last, err = d.evalStage(d.stages[strings.ToLower(base)], stage)
		if err != nil {
			return nil, fmt.Errorf("the Dockerfile: %w", err)
		}
		d.stages[strings.ToLower(stage.Name)] = last
	}
	// Images with classic-watchdog do not set the mode.
	if strings.Contains(string(text), "classic-watchdog") || strings.Contains(string(text), "fwatchdog-classic") {
		if last.env["mode"] == "" {
			last.env["mode"] = "classic"
		}
	}
	return last, nil
}

type dockerfile struct {
	lex     *shell.Lex
	args    map[string]string       // build arguments of the user
	globals map[string]string       // ARG before the first FROM
	stages  map[string]*stageConfig // by name
}

func (d *dockerfile) expand(word string, variables map[string]string) (string, error) {
	var list []string
	for name, value := range variables {
		list = append(list, name+"="+value)
	}
	text, _, err := d.lex.ProcessWord(word, shell.EnvsFromSlice(list))
	return text, err
}

func (d *dockerfile) addArgs(variables map[string]string, c *instructions.ArgCommand) {
	for _, arg := range c.Args {
		value, given := d.args[arg.Key]
		switch {
		case given:
		case arg.Value != nil:
			value = *arg.Value
		default:
			value = d.globals[arg.Key]
		}
		variables[arg.Key] = value
	}
}

func (d *dockerfile) evalStage(base *stageConfig, s instructions.Stage) (*stageConfig, error) {
	i := &stageConfig{env: map[string]string{}, workdir: "/"}
	if base != nil {
		i = &stageConfig{env: maps.Clone(base.env), workdir: base.workdir, command: base.command, copies: slices.Clone(base.copies)}
	}
	args := map[string]string{}
	var entrypoint []string
	for _, command := range s.Commands {
		if c, ok := command.(instructions.SupportsSingleWordExpansion); ok {
			variables := maps.Clone(args)
			maps.Copy(variables, i.env)
			if err := c.Expand(func(word string) (string, error) { return d.expand(word, variables) }); err != nil {
				return nil, err
			}
		}
		switch c := command.(type) {
		case *instructions.ArgCommand:
			d.addArgs(args, c)
		case *instructions.EnvCommand:
			for _, variable := range c.Env {
				i.env[variable.Key] = variable.Value
			}
		case *instructions.WorkdirCommand:
			i.workdir = i.absPath(c.Path)
		case *instructions.CopyCommand:
			if len(c.SourcePaths) != 1 {
				continue
			}
			source := c.SourcePaths[0]
			if from := d.stages[strings.ToLower(c.From)]; from != nil { // it has the build context in its working directory
				source = strings.TrimPrefix(source, from.workdir+"/")
			}
			i.copies = append(i.copies, copyInstruction{source, i.absPath(c.DestPath)})
		case *instructions.EntrypointCommand:
			entrypoint, i.command = c.CmdLine, c.CmdLine
		case *instructions.CmdCommand:
			i.command = slices.Concat(entrypoint, c.CmdLine)
		}
	}
	return i, nil
}

func (i *stageConfig) absPath(p string) string {
	if path.IsAbs(p) {
		return path.Clean(p)
	}
	return path.Join(i.workdir, p)
}

// imageOnlyEnvVars describe the file system of the image, not the function.
var imageOnlyEnvVars = []string{"PATH", "HOME", "USER", "PYTHONPATH", "GOPATH", "NODE_PATH"}

// processEnv returns the environment of the image for a process in dir, which replaces the working
// directory of the image.
func (i *stageConfig) processEnv(dir string) (map[string]string, error) {
	if !slices.ContainsFunc(i.command, func(word string) bool { return strings.Contains(word, "fwatchdog") }) {
		return nil, fmt.Errorf("the Dockerfile: the command of the image is %q: expected fwatchdog", mask.Command(i.command))
	}
	env := map[string]string{}
	for name, value := range i.env {
		if slices.Contains(imageOnlyEnvVars, name) {
			continue
		}
		if i.workdir != "/" {
			value = strings.ReplaceAll(value, i.workdir, dir)
		}
		env[name] = value
	}
	for _, c := range i.copies {
		if err := i.linkCopiedDir(c, dir); err != nil {
			return nil, err
		}
	}
	return env, nil
}

// linkCopiedDir makes a directory available under the name to which the Dockerfile copies it.
func (i *stageConfig) linkCopiedDir(c copyInstruction, dir string) error {
	to, inside := strings.CutPrefix(c.to, strings.TrimSuffix(i.workdir, "/")+"/")
	from := filepath.Join(dir, filepath.Clean("/"+c.from))
	info, err := os.Stat(from)
	if !inside || strings.Contains(to, "/") || err != nil || !info.IsDir() || from == dir {
		return nil
	}
	if err := os.Symlink(from, filepath.Join(dir, to)); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}
