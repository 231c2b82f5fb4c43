package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/command/client"
)

// readyPollInterval is how often weir wake --wait asks whether a function is ready.
const readyPollInterval = 100 * time.Millisecond

func newWakeCommand() *cobra.Command {
	var c connection
	var all, await bool
	timeout := 2 * time.Minute
	cmd := &cobra.Command{
		Use:        "wake NAME...",
		SuggestFor: []string{"start"},
		Short:      "Start functions that are scaled to zero, or hibernate",
		Long: `Start functions that are scaled to zero or hibernate, without sending them a request. For a function that
runs, the idle time starts again.`,
		Example: `  weir wake hello
  weir wake shop.team --wait && ./smoke-test
  weir wake --all`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: c.completeFunctionNames(math.MaxInt),
	}
	cmd.Flags().BoolVar(&all, "all", false, "wake all functions that are not stopped, or those of the namespace")
	cmd.Flags().BoolVar(&await, "wait", false, "wait until each function has a ready replica")
	cmd.Flags().Var((*durationFlag)(&timeout), "timeout", "wait at most this `duration`; implies --wait")
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		if all == (len(args) > 0) {
			return usageError("expected weir wake NAME... or weir wake --all; weir status lists the names")
		}
		functions, err := c.resolveFunctions(cmd, args...)
		if err != nil {
			return err
		}
		var errs []error
		var woken []wakeRequest
		await = await || cmd.Flags().Changed("timeout")
		for _, f := range functions {
			w := wakeRequest{Function: f, label: f.Name + disambiguationSuffix(f, functions), await: await}
			switch err := w.start(cmd.Context()); {
			case err == nil:
				woken = append(woken, w)
			case all && client.HasCode(err, contract.ErrorFunctionStopped):
				printNote(cmd, "%v", err)
			default:
				errs = append(errs, err)
			}
		}
		deadline := time.Now().Add(timeout)
		for _, w := range woken {
			errs = append(errs, w.printReadiness(cmd, deadline))
		}
		return errors.Join(errs...)
	})
}

// wakeRequest is the start of one function.
type wakeRequest struct {
	client.Function
	label string
	await bool
	// oldProblem is that of an earlier start. weir still reports it for a moment after Wake.
	oldProblem string
}

func (w *wakeRequest) start(ctx context.Context) error {
	if w.await {
		d, err := w.Describe(ctx)
		if err != nil {
			return err
		}
		w.oldProblem = d.Missing
	}
	return w.Wake(ctx)
}

// printReadiness prints whether the function is ready. With await, it waits for that until the deadline.
func (w *wakeRequest) printReadiness(cmd *cobra.Command, deadline time.Time) error {
	for {
		d, err := w.Describe(cmd.Context())
		switch {
		case err != nil:
			return err
		case d.AvailableReplicas > d.Hibernation.Replicas:
			return printLine(cmd.OutOrStdout(), "%s is ready", w.label)
		case !w.await:
			return printLine(cmd.OutOrStdout(), "%s is starting", w.label)
		case hasAbortedStart(d) && d.Missing != w.oldProblem:
			return fmt.Errorf("%s has not started: %s; see weir logs %s", w.label, d.Missing, w.Name)
		case time.Now().After(deadline):
			return fmt.Errorf("%s is not ready within --timeout: %s; see weir logs %s", w.label, cmp.Or(startProblem(d), explainReplicas(d)), w.Name)
		}
		if err := wait.Sleep(cmd.Context(), readyPollInterval); err != nil {
			return err
		}
	}
}
