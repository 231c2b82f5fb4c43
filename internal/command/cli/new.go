package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/google/renameio/v2"
	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/local/build"
	"github.com/weir-run/weir/internal/local/image"
	"github.com/weir-run/weir/internal/local/stack"
)

// newFunctionName matches the names that work on one machine and as the name of a Service.
var newFunctionName = regexp.MustCompile(`^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

func newNewCommand() *cobra.Command {
	var file string
	var f stack.NewFunction
	cmd := &cobra.Command{
		Use:   "new NAME --lang TEMPLATE",
		Short: "Create a function from a template",
		Long: `Creates the folder NAME with a handler that works, and adds the function to the stack file, by default a new stack.yaml.
The function scales to zero. No file is overwritten, and the stack file keeps its comments.

These templates are built in. A folder in template/ beside the stack file is a template too.

  ` + strings.Join(build.BuiltInNames(), "\n  "),
		Example: `  weir new hello --lang python3-http
  weir new api --lang node --prefix ghcr.io/ada`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || f.Lang == "" {
				return &exitError{code: 2, err: fmt.Errorf("expected weir new NAME --lang TEMPLATE, with one of the templates %s", strings.Join(build.BuiltInNames(), ", "))}
			}
			f.Name = args[0]
			f.Prefix = strings.TrimSuffix(cmp.Or(f.Prefix, os.Getenv("OPENFAAS_PREFIX")), "/")
			if err := createFunction(file, f, cmd.OutOrStdout()); err != nil {
				return fmt.Errorf("new: %w", err)
			}
			return nil
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.Lang, "lang", "", "the `TEMPLATE`")
	flags.StringVarP(&f.Prefix, "prefix", "p", "", "the `REGISTRY` and account of the image (default OPENFAAS_PREFIX, or that of the file's last function with a handler)")
	flags.StringVarP(&file, "file", "f", "", "the stack `FILE` "+stackFileDefault)
	_ = cmd.RegisterFlagCompletionFunc("lang", cobra.FixedCompletions(build.BuiltInNames(), cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	return cmd
}

func checkNewFunction(f stack.NewFunction) error {
	if !newFunctionName.MatchString(f.Name) {
		return fmt.Errorf("name %.100q: expected at most 63 lower case letters, digits and '-', with a letter at the start and no '-' at the end", f.Name)
	}
	if f.Name == "template" || f.Name == "build" {
		return fmt.Errorf("the folder %s is reserved for templates and their builds: choose another name", f.Name)
	}
	if f.Prefix == "" || strings.Contains(f.Prefix, "${") { // a variable is replaced when the file is read
		return nil
	}
	if err := image.CheckName(f.Prefix + "/" + f.Name); err != nil {
		return fmt.Errorf("prefix %.200q: expected a registry and an account in lower case, such as ghcr.io/ada: %w", f.Prefix, err)
	}
	return nil
}

// createFunction writes the handler's folder and the stack file, or neither.
func createFunction(file string, f stack.NewFunction, out io.Writer) (err error) {
	if err := checkNewFunction(f); err != nil {
		return err
	}
	if file == "" {
		file, err = stack.Find(".")
		if errors.Is(err, stack.ErrNoFile) {
			file = "stack.yaml"
		} else if err != nil {
			return err
		}
	}
	example, template, err := build.Example(filepath.Dir(file), f.Lang)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	text, imageName, err := stack.AddFunction(text, file, f)
	if err != nil {
		return err
	}
	folder := filepath.Join(filepath.Dir(file), f.Name)
	if err := os.Mkdir(folder, 0o777); errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists already: choose another name, or move it away", folder)
	} else if err != nil {
		return err
	}
	err = os.CopyFS(folder, example)
	if err == nil { // the stack file comes last, because weir up builds what it names
		err = replaceFile(file, text)
	}
	if err != nil {
		_ = os.RemoveAll(folder)
		return err
	}
	fmt.Fprintf(out, "Created %s/, and added %s to %s with the image %s.\n", folder, f.Name, file, imageName)
	if !strings.Contains(imageName, "/") {
		fmt.Fprintf(out, "Before you push that image, put your registry before its name, as in ghcr.io/ACCOUNT/%s.\n", imageName)
	}
	if welcome := strings.TrimSpace(template.Welcome); welcome != "" {
		fmt.Fprintf(out, "\n%s\n", welcome)
	}
	fmt.Fprintf(out, "\nTo try it, run weir up, and open http://127.0.0.1:8080/function/%s\n", f.Name)
	return nil
}

// replaceFile writes a file in one step. It keeps its permissions, and a link to it.
func replaceFile(path string, text []byte) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	return renameio.WriteFile(path, text, 0o666)
}
