//go:build !nokubernetes

package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/openfaas/faas-cli/stack"
	"github.com/openfaas/faas-provider/types"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v2"
	kubeyaml "sigs.k8s.io/yaml"

	"github.com/weir-run/weir/internal/manifest"
)

// generateOptions have the names that they have in faas-cli, if it has them.
type generateOptions struct {
	file, namespace, filter, regex string
	readTemplate, restricted       bool
}

func newGenerateCommand() *cobra.Command {
	var o generateOptions
	cmd := &cobra.Command{
		Use:   "generate",
		Short: "Print the Deployments and Services for a stack file",
		Long: `Prints a Deployment and a Service for each function of a stack file: the objects that faas-cli deploy
would create. It needs no cluster, and builds no images. After an error it prints nothing on stdout.`,
		Example: `  weir generate | kubectl apply -f -
  weir generate -f shop.yml -n staging --filter 'api-*' > functions.yaml`,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf("generate: unexpected argument %q: use -f for the stack file", args[0])
			}
			return o.print()
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&o.file, "file", "f", "", "the stack `FILE` (default stack.yaml or stack.yml)")
	flags.StringVar(&o.file, "yaml", "", "the stack `FILE`, as faas-cli names this flag")
	flags.StringVarP(&o.namespace, "namespace", "n", "", "the `NAMESPACE` of the objects (default that of the function in the stack file, or none)")
	flags.StringVar(&o.filter, "filter", "", "only functions whose name matches this `PATTERN`, such as 'api-*'")
	flags.StringVar(&o.regex, "regex", "", "only functions whose name matches this regular `EXPRESSION`")
	flags.BoolVar(&o.readTemplate, "read-template", true, "read the fprocess of functions with a lang from ./template")
	flags.BoolVar(&o.restricted, "restricted", false, "for a namespace that enforces Pod Security restricted: run as user 12000, without capabilities")
	return cmd
}

// print prints the objects, or nothing if there is an error.
func (o generateOptions) print() error {
	stdout := os.Stdout
	os.Stdout = os.Stderr // package stack prints messages, which must not become part of the YAML
	var out bytes.Buffer
	if err := o.write(&out); err != nil {
		return fmt.Errorf("generate: %w", err)
	}
	_, err := stdout.Write(out.Bytes())
	return err
}

// write writes the objects of all functions, or returns the errors of all functions.
func (o generateOptions) write(out io.Writer) error {
	file, err := stackFile(o.file)
	if err != nil {
		return err
	}
	services, err := stack.ParseYAMLFile(file, o.regex, o.filter, true)
	if err != nil {
		return fmt.Errorf("stack file %s: %w", file, err)
	}
	if len(services.Functions) == 0 {
		return fmt.Errorf("stack file %s contains no functions", file)
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(services.Functions)) {
		if err := o.writeFunction(out, name, services.Functions[name]); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func stackFile(given string) (string, error) {
	if given != "" {
		return given, nil
	}
	for _, name := range []string{"stack.yaml", "stack.yml"} {
		if _, err := os.Stat(name); err == nil {
			return name, nil
		}
	}
	return "", errors.New("neither stack.yaml nor stack.yml exists in this directory: name the stack file with -f")
}

func (o generateOptions) writeFunction(out io.Writer, name string, f stack.Function) error {
	d, err := o.deployment(name, f)
	if err != nil {
		return fmt.Errorf("function %s: %w", name, err)
	}
	deployment, err := manifest.Deployment(d, nil)
	if err != nil {
		return err
	}
	if o.restricted {
		manifest.Restrict(deployment, name, nil)
	}
	for _, object := range []any{deployment, manifest.Service(d)} {
		text, err := kubeyaml.Marshal(object)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "---\n%s", text)
	}
	return nil
}

// deployment returns the request that faas-cli deploy sends for a function.
func (o generateOptions) deployment(name string, f stack.Function) (*types.FunctionDeployment, error) {
	env := map[string]string{}
	maps.Copy(env, f.Environment)
	for _, file := range f.EnvironmentFile {
		var more stack.EnvironmentFile
		if err := readYAML(file, &more); err != nil {
			return nil, fmt.Errorf("environment_file: %w", err)
		}
		maps.Copy(env, more.Environment)
	}
	process := f.FProcess
	if process == "" && o.readTemplate && f.Language != "" && !strings.EqualFold(f.Language, "dockerfile") {
		var template stack.LanguageTemplate
		err := readYAML(filepath.Join("template", f.Language, "template.yml"), &template)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w: run faas-cli template pull, or use -read-template=false if the image sets fprocess", err)
		}
		if err != nil {
			return nil, err
		}
		process = template.FProcess
	}
	d := &types.FunctionDeployment{
		Service: name, Namespace: cmp.Or(o.namespace, f.Namespace),
		Image: withTag(f.Image), EnvProcess: process, EnvVars: env,
		Secrets: f.Secrets, Labels: f.Labels, Annotations: f.Annotations,
		Limits: resources(f.Limits), Requests: resources(f.Requests),
		ReadOnlyRootFilesystem: f.ReadOnlyRootFilesystem,
	}
	if f.Constraints != nil {
		d.Constraints = *f.Constraints
	}
	return d, nil
}

// readYAML uses version 2 of the library, which kubeyaml needs anyway: version 3 rejects a file
// that repeats a key.
func readYAML(file string, to any) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := yaml.Unmarshal(text, to); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}

// withTag adds the tag latest to an image without a tag or digest.
func withTag(image string) string {
	if image == "" || strings.Contains(image[strings.LastIndex(image, "/")+1:], ":") {
		return image
	}
	return image + ":latest"
}

func resources(r *stack.FunctionResources) *types.FunctionResources {
	if r == nil {
		return nil
	}
	return &types.FunctionResources{Memory: r.Memory, CPU: r.CPU}
}
