package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/weir-run/weir/internal/local/stack"
)

// stackFileDefault describes what stack.Find finds.
const stackFileDefault = "(default stack.yaml, stack.yml, or the only YAML file with functions)"

// stackSelection has the flags that choose a stack file and some of its functions, named as in faas-cli.
type stackSelection struct{ file, filter, regex string }

func (o *stackSelection) register(flags *pflag.FlagSet, fileUsage string) {
	flags.StringVarP(&o.file, "file", "f", "", fileUsage+" "+stackFileDefault)
	flags.StringVar(&o.file, "yaml", "", "the stack `FILE`, as faas-cli names this flag")
	flags.StringVar(&o.filter, "filter", "", "only functions whose name matches this `PATTERN`, such as 'api-*'")
	flags.StringVar(&o.regex, "regex", "", "only functions whose name matches this regular `EXPRESSION`")
}

// url returns nil if the stack file is on this machine.
func (o stackSelection) url() *url.URL {
	u, err := url.Parse(o.file)
	if err != nil || !slices.Contains([]string{"http", "https"}, u.Scheme) {
		return nil
	}
	return u
}

// load returns the file with the selected functions, of which there is at least one. It prints the file's warnings.
func (o stackSelection) load(options stack.Options, warnings io.Writer) (*stack.File, error) {
	file, err := o.read(options)
	if file != nil {
		for _, warning := range slices.Concat(file.Warnings, file.Notes) {
			fmt.Fprintln(warnings, "warning:", warning)
		}
	}
	switch {
	case err != nil:
		return nil, err
	case len(file.Functions) == 0 && o.filter+o.regex != "":
		return nil, fmt.Errorf("stack file %s contains no functions matching --filter or --regex", file.Path)
	case len(file.Functions) == 0:
		return nil, fmt.Errorf("stack file %s contains no functions", file.Path)
	}
	return file, nil
}

// read reads the selected functions from a file or a URL.
func (o stackSelection) read(options stack.Options) (*stack.File, error) {
	pattern := o.regex
	if o.filter != "" && o.regex != "" {
		return nil, errors.New("use --filter or --regex, not both")
	} else if o.filter != "" {
		pattern = "^" + strings.ReplaceAll(regexp.QuoteMeta(o.filter), `\*`, ".*") + "$"
	}
	selected, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("--regex: %w", err)
	}
	options.LookupEnv = os.LookupEnv
	options.Select = selected.MatchString
	if u := o.url(); u != nil {
		name := u.Scheme + "://" + u.Host + u.EscapedPath() // without a password or token
		text, err := downloadStackFile(o.file)
		if err != nil {
			return nil, fmt.Errorf("stack file %s: %w", name, err)
		}
		return stack.Parse(text, name, options)
	}
	if o.file == "" {
		o.file, err = stack.Find(".")
		if errors.Is(err, stack.ErrNoFile) {
			return nil, errors.New("neither stack.yaml nor stack.yml exists in this directory: name the stack file with -f, or create one with weir new")
		} else if err != nil {
			return nil, err
		}
	}
	return stack.Read(o.file, options)
}

// downloadTimeout is that of faas-cli.
const downloadTimeout = 2 * time.Minute

// downloadStackFile returns a stack file, or enough of it to see that it is too large.
func downloadStackFile(address string) ([]byte, error) {
	client := &http.Client{Timeout: downloadTimeout, Transport: &http.Transport{Proxy: http.ProxyFromEnvironment}}
	response, err := client.Get(address)
	if err != nil {
		return nil, cmp.Or(errors.Unwrap(err), err) // without the URL
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the server responds with status %d", response.StatusCode)
	}
	return io.ReadAll(io.LimitReader(response.Body, stack.MaxFileSize+1))
}
