package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/kube/inject"
)

const injectHelp = `Prints Kubernetes manifests with what lets weir scale their Deployments and StatefulSets to zero:
the sidecar weir-observer, a preStop sleep for each container without a hook, and weir's annotations.
A workload with one writer (the strategy Recreate, or a shared, persistent volume) gets no sleep.
weir/max is the workload's own number of replicas, unless its settings ask for more. A Deployment
with at most one pod that writes to a persistent volume gets the strategy Recreate.
Everything else stays as it is, and a second run changes nothing. It needs no cluster.

It leaves out workloads that keep data in their pods, workers and controllers. Of several workloads,
it also leaves out those that no Service would wake. One in --only is injected with a warning.
Give it the Services, NetworkPolicies, LimitRanges and HPAs too, and it warns of conflicts with them.

It reads YAML or JSON, at most %d MiB, from the files or else from stdin. After an error it prints
nothing on stdout.`

func newInjectCommand(version string) *cobra.Command {
	o := inject.Options{Version: version}
	var files []string
	cmd := &cobra.Command{
		Use:   "inject [FILE...|-]",
		Short: "Add the sidecar that lets any Deployment scale to zero",
		Long:  fmt.Sprintf(injectHelp, inject.MaxInputSize>>20),
		Example: `  kubectl get deployment,service shop -o yaml | weir inject | kubectl apply -f -
  helm install shop ./chart --post-renderer weir --post-renderer-args inject    # Helm 3`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return injectFiles(o, files, cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return fmt.Errorf("inject: %w", flagError(cmd, err)) })
	flags := cmd.Flags()
	// An empty value is usually a variable of the shell that is not set.
	value := func(name, short, usage string, set func(string)) {
		flags.FuncP(name, short, usage, func(v string) error {
			if strings.TrimSpace(v) == "" {
				return errors.New("it is empty")
			}
			set(v)
			return nil
		})
	}
	// Files keep their order, whether they follow -f or not.
	taken := 0
	takeArguments := func() { files, taken = append(files, flags.Args()[taken:]...), flags.NArg() }
	cmd.PreRun = func(*cobra.Command, []string) { takeArguments() }
	value("file", "f", "read this `FILE`, or stdin for -; may be repeated", func(v string) {
		takeArguments()
		files = append(files, v)
	})
	value("only", "", "change only the workloads with these `NAMES`, separated by commas, even those that it would leave out", func(v string) {
		o.Only = append(o.Only, strings.Split(strings.ReplaceAll(v, " ", ""), ",")...)
	})
	value("zero-after", "", "scale to zero after this idle `DURATION`, such as 90s or 1h (default 15m)", func(v string) { o.ZeroAfter = v })
	value("awake", "", "keep the workload running in these `HOURS`, such as 'Mon-Fri 08:00-18:00 Europe/Berlin'", func(v string) { o.Awake = v })
	value("image", "", "the `IMAGE` of the sidecar (default "+inject.DefaultImage(version)+")", func(v string) { o.Image = v })
	value("sidecar-cpu-request", "", "the `CPU` that the sidecar requests (usually 10m)", func(v string) { o.CPU.Request = v })
	value("sidecar-cpu-limit", "", "the sidecar's limit of `CPU` (usually 100m, if all containers have one)", func(v string) { o.CPU.Limit = v })
	value("sidecar-memory-request", "", "the `MEMORY` that the sidecar requests (usually 16Mi)", func(v string) { o.Memory.Request = v })
	value("sidecar-memory-limit", "", "the sidecar's limit of `MEMORY` (usually 128Mi)", func(v string) { o.Memory.Limit = v })
	flags.BoolVar(&o.Remove, "remove", false, "take away what weir inject has added, except for the strategy Recreate")
	flags.BoolFunc("busy-while-connected", "count every open connection as work, as for long, silent calls (default for databases and brokers)", func(v string) error {
		busy, err := strconv.ParseBool(v)
		o.BusyWhileConnected = strconv.FormatBool(busy)
		return err
	})
	return cmd
}

// injectFiles reads none of weir's settings.
func injectFiles(o inject.Options, files []string, stdin io.Reader, stdout, stderr io.Writer) error {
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
	limitGarbage()
	output, report, err := inject.Run(inputs, o)
	if err != nil {
		return fmt.Errorf("inject: %w", err)
	}
	for _, warning := range report.Warnings {
		fmt.Fprintln(stderr, "warning:", warning)
	}
	for _, note := range report.Notes {
		fmt.Fprintln(stderr, "note:", note)
	}
	_, err = io.WriteString(stdout, output)
	return err
}
