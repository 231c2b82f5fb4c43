package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/inject"
)

const injectHelp = `Usage: weir inject [FILE...|-] [flags]

Prints Kubernetes manifests with what lets weir scale their Deployments and StatefulSets to zero:
the sidecar weir-observer, a preStop sleep for each container without a hook, and weir's annotations.
Everything else stays as it is, and a second run changes nothing. It needs no cluster.

It reads YAML or JSON, at most %d MiB, from the files or else from stdin. After an error it prints
nothing on stdout.

  $ kubectl get deployment shop -o yaml | weir inject | kubectl apply -f -
  $ helm install shop ./chart --post-renderer weir --post-renderer-args inject    (Helm 3)

Flags:
  -f FILE                 read this file, or stdin for -; may be repeated
  --only NAME,...         change only the workloads with these names
  --zero-after DURATION   scale to zero after this idle time, such as 90s or 1h (default 15m)
  --busy-while-connected  count every open connection as work: for databases and long, silent calls
  --image REF             image of the sidecar (default %s)
  --remove                take away what weir inject has added
`

// injectCommand is weir inject. It reads none of weir's settings.
func injectCommand(args []string, stdin io.Reader, stdout, stderr io.Writer) error {
	o, files, err := parseInjectFlags(args)
	if errors.Is(err, flag.ErrHelp) {
		_, err = fmt.Fprintf(stdout, injectHelp, inject.MaxInput>>20, inject.DefaultImage(version))
		return err
	} else if err != nil {
		return fmt.Errorf("inject: %w: see weir inject --help", err)
	}
	if len(files) == 0 {
		files = []string{"-"}
	}
	var inputs []inject.Input
	for _, name := range files {
		input := inject.Input{Name: name, Open: func() (io.ReadCloser, error) { return os.Open(name) }}
		if name == "-" {
			input = inject.Input{Name: "stdin", Open: func() (io.ReadCloser, error) { return io.NopCloser(stdin), nil }}
		}
		inputs = append(inputs, input)
	}
	output, warnings, err := inject.Run(inputs, o)
	if err != nil {
		return fmt.Errorf("inject: %w", err)
	}
	for _, warning := range warnings {
		fmt.Fprintln(stderr, "warning:", warning)
	}
	_, err = io.WriteString(stdout, output)
	return err
}

func parseInjectFlags(args []string) (o inject.Options, files []string, err error) {
	o.Version = version
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	// An empty value is usually a variable of the shell that is not set.
	value := func(name string, set func(string)) {
		flags.Func(name, "", func(v string) error {
			if strings.TrimSpace(v) == "" {
				return errors.New("it is empty")
			}
			set(v)
			return nil
		})
	}
	value("f", func(v string) { files = append(files, v) })
	value("image", func(v string) { o.Image = v })
	value("zero-after", func(v string) { o.ZeroAfter = v })
	value("only", func(v string) { o.Only = append(o.Only, strings.Split(strings.ReplaceAll(v, " ", ""), ",")...) })
	flags.BoolVar(&o.Remove, "remove", false, "")
	flags.BoolFunc("busy-while-connected", "", func(v string) error {
		busy, err := strconv.ParseBool(v)
		o.BusyWhileConnected = strconv.FormatBool(busy)
		return err
	})
	for {
		if err := flags.Parse(args); err != nil {
			return o, nil, err
		}
		rest := flags.Args()
		if parsed := len(args) - len(rest); len(rest) == 0 || parsed > 0 && args[parsed-1] == "--" {
			return o, append(files, rest...), nil
		}
		files, args = append(files, rest[0]), rest[1:]
	}
}
