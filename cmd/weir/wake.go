package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/client"
	"github.com/weir-run/weir/internal/wait"
)

// readyInterval is how often weir wake --wait asks whether a function is ready.
const readyInterval = 100 * time.Millisecond

func newWakeCommand() *cobra.Command {
	var c connection
	var all, await bool
	timeout := 2 * time.Minute
	cmd := &cobra.Command{
		Use:        "wake NAME...",
		SuggestFor: []string{"start"},
		Short:      "Start functions that are scaled to zero",
		Long: `Start functions that are scaled to zero, without sending them a request. For a function that runs, the
idle time starts again.`,
		Example: `  weir wake hello
  weir wake shop.team --wait && ./smoke-test
  weir wake --all`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: c.completeNames(math.MaxInt),
	}
	cmd.Flags().BoolVar(&all, "all", false, "wake all functions that are not stopped, or those of the namespace")
	cmd.Flags().BoolVar(&await, "wait", false, "wait until each function has a ready replica")
	cmd.Flags().Var((*durationFlag)(&timeout), "timeout", "wait at most this `duration`; implies --wait")
	return c.command(cmd, func(cmd *cobra.Command, args []string) error {
		if all == (len(args) > 0) {
			return usageError("expected weir wake NAME... or weir wake --all; weir status lists the names")
		}
		functions, err := c.functions(cmd, args...)
		if err != nil {
			return err
		}
		var errs []error
		var woken []client.Function
		for _, f := range functions {
			switch err := f.Wake(cmd.Context()); {
			case err == nil:
				woken = append(woken, f)
			case all && client.IsStopped(err):
				note(cmd, "%v", err)
			default:
				errs = append(errs, err)
			}
		}
		await, deadline := await || cmd.Flags().Changed("timeout"), time.Now().Add(timeout)
		for _, f := range woken {
			errs = append(errs, reportWake(cmd, f, await, deadline))
		}
		return errors.Join(errs...)
	})
}

// reportWake prints whether a function is ready. With await, it waits for that until the deadline.
func reportWake(cmd *cobra.Command, f client.Function, await bool, deadline time.Time) error {
	for {
		d, err := f.Describe(cmd.Context())
		switch {
		case err != nil:
			return err
		case d.AvailableReplicas > 0:
			return printLine(cmd.OutOrStdout(), "%s is ready", f.Name)
		case !await:
			return printLine(cmd.OutOrStdout(), "%s is starting", f.Name)
		case time.Now().After(deadline):
			return fmt.Errorf("%s is not ready within --timeout: %s; see weir logs %[1]s", f.Name, cmp.Or(startProblem(d), decision(d)))
		}
		if err := wait.For(cmd.Context(), readyInterval); err != nil {
			return err
		}
	}
}
