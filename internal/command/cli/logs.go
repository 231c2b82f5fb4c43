package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	faaslogs "github.com/openfaas/faas-provider/logs"
	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// maxLogStreams is half of the logs that one instance of weir sends at once.
const maxLogStreams = 32

func newLogsCommand() *cobra.Command {
	var c connection
	var format outputFormat
	var request faaslogs.Request
	var since time.Duration
	var timestamps bool
	cmd := &cobra.Command{
		Use:   "logs [NAME...]",
		Short: "Show the output of functions",
		Long: `Show what the replicas of functions have written to stdout and stderr. Without a name, show all functions.

A weir on this machine keeps the last 1 MiB of each function, also of replicas that have ended. On Kubernetes,
the log of a pod ends with the pod, and weir needs the chart's value logs.enabled=true. With -f, the command
goes on while the function is at zero, and shows new replicas too; Ctrl-C ends it.`,
		Example: `  weir logs -f
  weir logs hello --tail 20
  weir logs shop.team --since 10m --timestamps`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: c.completeFunctionNames(math.MaxInt),
	}
	flags := cmd.Flags()
	flags.BoolVarP(&request.Follow, "follow", "f", false, "keep printing new lines")
	flags.IntVar(&request.Tail, "tail", -1, "start with the last `number` of lines of each function, on Kubernetes of each pod; -1 for all")
	flags.Var((*durationFlag)(&since), "since", "only the lines of the last `duration`, such as 30s, 10m or 2h")
	flags.StringVar(&request.Instance, "replica", "", "only the lines of the replica or pod with this `name`")
	flags.BoolVarP(&timestamps, "timestamps", "t", false, "start each line with its time")
	format.addTo(cmd)
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		if since < 0 {
			return usageError("--since %s: expected a positive duration such as 10m", since)
		}
		if request.Tail == 0 { // for the API, 0 means all
			request.Since = new(time.Now())
		} else if since > 0 {
			request.Since = new(time.Now().Add(-since))
		}
		functions, err := c.resolveFunctions(cmd, args...)
		switch {
		case err != nil:
			return err
		case len(functions) == 0:
			return errors.New(noFunctionsAdvice)
		case len(functions) > maxLogStreams:
			return usageError("%d functions are too many: name at most %d, or select a namespace with -n", len(functions), maxLogStreams)
		}
		lines := 0
		show := func(f client.Function, m faaslogs.Message) error {
			lines++
			if format.json {
				return printJSON(cmd.OutOrStdout(), m, "")
			}
			prefix := cmp.Or(m.Instance, f.Ref.Name)
			if slices.ContainsFunc(functions, func(other client.Function) bool { return other.Ref.Name == f.Ref.Name && other.Ref != f.Ref }) {
				prefix += "." + f.Ref.Namespace
			}
			prefix += disambiguationSuffix(f, functions)
			if timestamps {
				prefix = m.Timestamp.Local().Format("2006-01-02T15:04:05.000Z07:00 ") + prefix
			}
			return printLine(cmd.OutOrStdout(), "%s | %s", prefix, m.Text)
		}
		if request.Follow {
			return followLogs(cmd, functions, request, show)
		}
		if err = mergeLogs(cmd.Context(), functions, request, show); err == nil && lines == 0 {
			printNote(cmd, "no lines found: the function has not run yet, its pods have ended, or the flags select none; -f waits for new ones")
		}
		return err
	})
}

type logLineFunc func(client.Function, faaslogs.Message) error

// followLogs shows lines as they arrive, until all logs have ended.
func followLogs(cmd *cobra.Command, functions []client.Function, r faaslogs.Request, show logLineFunc) error {
	var mu sync.Mutex
	ended := make(chan error)
	for _, f := range functions {
		go func() {
			ended <- f.Logs(cmd.Context(), r, func(m faaslogs.Message) error {
				mu.Lock()
				defer mu.Unlock()
				return show(f, m)
			})
		}()
	}
	for range len(functions) - 1 {
		printNote(cmd, "%v", <-ended)
	}
	return <-ended
}

// mergeLogs shows the lines of all functions in order of time.
func mergeLogs(ctx context.Context, functions []client.Function, r faaslogs.Request, show logLineFunc) error {
	return errors.Join(fleet.MergeLogs(ctx, functions, func(ctx context.Context, f client.Function, yield func(faaslogs.Message) error) error {
		// Only one of several functions has the replica.
		if err := f.Logs(ctx, r, yield); err != nil && (len(functions) == 1 || !client.HasStatus(err, http.StatusNotFound)) {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
		return nil
	}, show)...)
}
