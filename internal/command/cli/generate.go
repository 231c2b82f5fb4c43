//go:build !nokubernetes

package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/openfaas/faas-provider/types"
	"github.com/spf13/cobra"
	kubeyaml "sigs.k8s.io/yaml"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/kube/manifest"
	"github.com/weir-run/weir/internal/local/build"
	"github.com/weir-run/weir/internal/local/image"
	"github.com/weir-run/weir/internal/local/stack"
)

// generateOptions have the names that they have in faas-cli, if it has them.
type generateOptions struct {
	stackSelection
	namespace, weirURL       string
	readTemplate, restricted bool
}

func newGenerateCommand() *cobra.Command {
	var o generateOptions
	cmd := &cobra.Command{
		Use:   "generate",
		Short: "Print the Deployments and Services for a stack file",
		Long: `Prints a Deployment and a Service for each function of a stack file: the objects that faas-cli deploy
would create. It needs no cluster, and builds no images. After an error it prints nothing on stdout.
Warnings, such as for misspelt keys and invalid labels, go to stderr.

An image that "weir build --push" has pushed is named with its digest, so that new code replaces the pods.`,
		Example: `  weir generate | kubectl apply -f -
  weir generate -f shop.yml -n staging --filter 'api-*' > functions.yaml`,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf("generate: unexpected argument %q: use -f for the stack file", args[0])
			}
			if u, err := url.Parse(o.weirURL); o.weirURL != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
				return errors.New("generate: --weir-url: expected a URL such as http://weir.NAMESPACE:8080")
			}
			return o.printManifests()
		},
	}
	flags := cmd.Flags()
	o.register(flags, "the stack `FILE` or its URL")
	flags.StringVarP(&o.namespace, "namespace", "n", "", "the `NAMESPACE` of the objects (default that of the function in the stack file, or none)")
	flags.BoolVar(&o.readTemplate, "read-template", true, "read the fprocess of functions with a lang from ./template")
	flags.BoolVar(&o.restricted, "restricted", false, "for a namespace that enforces Pod Security restricted: run as user 12000, without capabilities")
	flags.StringVar(&o.weirURL, "weir-url", "http://weir:8080", "the `URL` at which pods reach weir, which handlers get in WEIR_GATEWAY_URL; empty for none")
	return cmd
}

// printManifests prints the objects, or nothing if there is an error.
func (o generateOptions) printManifests() error {
	var out bytes.Buffer
	if err := o.writeManifests(&out, os.Stderr); err != nil {
		return fmt.Errorf("generate: %w", err)
	}
	_, err := os.Stdout.Write(out.Bytes())
	return err
}

// writeManifests writes the objects of all functions, or returns the errors of all functions.
func (o generateOptions) writeManifests(out, warnings io.Writer) error {
	file, err := o.load(stack.Options{Cluster: true}, warnings)
	if err != nil {
		return err
	}
	if o.url() == nil {
		if err := image.Pin(file, projectOwnFiles(file.Path, os.Getenv("WEIR_DATA_DIR")), warnings); err != nil {
			return err
		}
	}
	slices.SortFunc(file.Functions, func(a, b *stack.Function) int { return cmp.Compare(a.Name, b.Name) })
	var errs []error
	for _, f := range file.Functions {
		for _, setting := range invalidSettings(f) {
			if setting.IsAboutKeys() { // the manifest might publish a key
				return f.PositionOfSetting(setting).Errorf("%s", setting)
			}
			fmt.Fprintln(warnings, "warning:", f.PositionOfSetting(setting).Sprintf("%s; %s", setting, setting.Consequence()))
		}
		if src := (function.SpecSources{Labels: f.Labels, Annotations: f.Annotations}); src.EffectiveKey("weir/target") == "weir/target" &&
			src.EffectiveKey("weir/type") == "" && src.EffectiveKey("weir/function") == "" {
			fmt.Fprintln(warnings, "warning:", f.PositionOf().Sprintf("%s: weir/target counts requests per second in a cluster, but concurrent requests under weir up; set weir/type to rps or capacity", f.Name))
		}
		for _, w := range function.AnnotationWarnings(f.Annotations) {
			fmt.Fprintln(warnings, "warning:", f.PositionOf("annotations", w.Key).Sprintf("%s: %s", f.Name, w.Text))
		}
		if settings.Lookup(f.Environment, "handler_sleep").Value == "hibernate" && settings.Lookup(f.Environment, "handler_idle_timeout").Value == "" {
			fmt.Fprintln(warnings, "warning:", f.PositionOfVariable("handler_sleep").Sprintf("%s: in a pod, handler_sleep has no effect without handler_idle_timeout, and weir/zero removes the pod with its memory", f.Name))
		}
		errs = append(errs, o.writeFunction(out, f))
	}
	return errors.Join(errs...)
}

func (o generateOptions) writeFunction(out io.Writer, f *stack.Function) error {
	d, err := o.deployRequest(f)
	if err != nil {
		return f.PositionOf("lang").Errorf("function %.100q: %w", f.Name, err)
	}
	deployment, err := manifest.Deployment(d, nil)
	if err == nil {
		err = manifest.ApplyServiceAccount(deployment, d)
	}
	if err != nil {
		return withErrorPositions(f, err)
	}
	manifest.AddDefaultVariable(deployment, f.Name, manifest.GatewayVariable(strings.TrimRight(o.weirURL, "/")))
	if o.restricted {
		manifest.ApplyRestrictedPolicy(deployment, f.Name, nil)
	}
	manifest.EscapeVariables(deployment, f.Name)
	for _, object := range []any{deployment, manifest.Service(d)} {
		text, err := marshalManifest(object)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "---\n%s", text)
	}
	return nil
}

// invalidSettings returns the labels and annotations that weir will not use in the cluster.
func invalidSettings(f *stack.Function) []function.InvalidSetting {
	labels := map[string]string{manifest.FunctionLabel: f.Name}
	maps.Copy(labels, f.Labels)
	_, _, invalid := function.Parse(function.SpecSources{Namespace: "default", Labels: labels, Annotations: f.Annotations})
	return invalid
}

// withErrorPositions returns the error of manifest.Validate with the position of each mistake.
func withErrorPositions(f *stack.Function, err error) error {
	invalid, ok := errors.AsType[*manifest.Error](err)
	if !ok {
		return f.Position.Errorf("%w", err)
	}
	var errs []error
	for _, m := range invalid.Mistakes {
		if at := f.PositionOf(m.Path...); f.Image == "" && slices.Equal(m.Path, []string{"image"}) {
			errs = append(errs, at.Errorf("function %.100q has no image: a cluster needs one, such as image: registry.example.com/hello:1.0", f.Name))
		} else {
			errs = append(errs, at.Errorf("invalid function %.100q: %s", f.Name, m.Text))
		}
	}
	return errors.Join(errs...)
}

// deployRequest returns the request that faas-cli deploy sends for a function.
func (o generateOptions) deployRequest(f *stack.Function) (*types.FunctionDeployment, error) {
	d := &types.FunctionDeployment{
		Service: f.Name, Namespace: cmp.Or(o.namespace, f.Namespace),
		Image: withDefaultTag(f.Image), EnvProcess: f.Fprocess, EnvVars: f.Environment,
		Secrets: f.Secrets, Labels: &f.Labels, Annotations: &f.Annotations, Constraints: f.Constraints,
		Limits: toFunctionResources(f.Limits), Requests: toFunctionResources(f.Requests),
		ReadOnlyRootFilesystem: f.ReadOnlyRootFilesystem,
	}
	var err error
	if cmp.Or(f.Fprocess, f.Environment["fprocess"]) == "" && o.readTemplate && f.Lang != "" && f.Lang != "dockerfile" {
		d.EnvProcess, err = templateFprocess(f)
	}
	return d, err
}

// templateFprocess returns the fprocess of a function's template. The template is in the working
// directory as for faas-cli, or next to the stack file as for weir up.
func templateFprocess(f *stack.Function) (commandLine string, _ error) {
	path := filepath.Join("template", f.Lang, "template.yml")
	text, err := os.ReadFile(path)
	if other := filepath.Join(filepath.Dir(f.Position.File), path); errors.Is(err, fs.ErrNotExist) && !strings.Contains(f.Position.File, "://") {
		text, err = os.ReadFile(other)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist) && slices.Contains(build.BuiltInNames(), f.Lang):
		return "", nil // the Dockerfiles of the built-in templates set it
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%w: run faas-cli template pull, or use --read-template=false if the image sets fprocess", err)
	case err != nil:
		return "", err
	}
	var template struct{ Fprocess string }
	if err := kubeyaml.Unmarshal(text, &template); err != nil { // like faas-cli, it accepts a repeated key
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return template.Fprocess, nil
}

// withDefaultTag adds the tag latest to an image without a tag or digest.
func withDefaultTag(image string) string {
	if image == "" || strings.Contains(image[strings.LastIndex(image, "/")+1:], ":") {
		return image
	}
	return image + ":latest"
}

func toFunctionResources(r *stack.Resources) *types.FunctionResources {
	if r == nil {
		return nil
	}
	return &types.FunctionResources{Memory: r.Memory, CPU: r.CPU, NvidiaGPU: r.NvidiaGPU, AmdGPU: r.AmdGPU, IntelGPU: r.IntelGPU}
}
