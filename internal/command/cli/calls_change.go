package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func newRetryCommand() *cobra.Command {
	var c connection
	var all bool
	cmd := &cobra.Command{
		Use:   "retry ID...",
		Short: "Queue failed calls again",
		Long: `Queue calls that have failed (dead letters) again, with their original request. Each becomes a new call
with a new ID. "weir calls --failed" lists them. A callback that has failed is sent again, and its call does not run.`,
		Example: "  weir calls retry ID\n  weir calls retry --all wc",
		Args:    cobra.ArbitraryArgs,
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if !all {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return c.completeFunctionNames(len(args)+1)(cmd, args, prefix)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "retry all failed calls; the arguments may name functions")
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		if all {
			return c.retryDeadLetters(cmd, args)
		}
		ids, err := c.resolveIDs(cmd, args)
		if err != nil {
			return err
		}
		return c.applyToCalls(cmd, ids, func(ctx context.Context, weir *client.Client, id string) (string, error) {
			again, err := weir.RetryDeadLetter(ctx, id)
			return "queued again as " + again, explainNoDeadLetter(ctx, weir, id, err)
		})
	})
}

func (c *connection) retryDeadLetters(cmd *cobra.Command, names []string) error {
	functions, err := c.resolveFunctions(cmd, names...)
	if err != nil {
		return err
	}
	everything := len(names) == 0 && c.namespace == ""
	total := 0
	var errs []error
	err = c.forEachInstance(functions, everything, func(weir *client.Client, own []client.Function) error {
		for _, f := range own {
			errs = append(errs, checkParkedCalls(cmd.Context(), f))
		}
		for _, name := range deadLetterFilters(own, everything) {
			resent, failed, err := weir.RetryDeadLetters(cmd.Context(), name)
			total += resent
			for _, id := range slices.Sorted(maps.Keys(failed)) {
				errs = append(errs, fmt.Errorf("%s: %s", id, failed[id]))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil || total > 0 {
		errs = append(errs, printLine(cmd.OutOrStdout(), "%s queued again", format.Count(total, "failed call")))
	}
	return errors.Join(append(errs, err)...)
}

// maxCheckedCalls is how many of a function's oldest calls checkParkedCalls reads.
const maxCheckedCalls = 1000

// checkParkedCalls returns an error if failed calls still wait for room among the dead letters, so that a retry misses them.
func checkParkedCalls(ctx context.Context, f client.Function) error {
	calls, _ := f.Calls(ctx, maxCheckedCalls) // the retry reports an error
	calls = slices.DeleteFunc(calls, func(c storage.Call) bool { return !strings.HasPrefix(c.Reason, queue.ReasonDeadLettersFull) })
	if len(calls) == 0 {
		return nil
	}
	return fmt.Errorf("%s: at least %s had no room among the dead letters, and can be retried only after moving there: repeat this command in a minute", f.Name, format.Count(len(calls), "failed call"))
}

func newCancelCommand() *cobra.Command {
	var c connection
	var flags bulkFlags
	cmd := &cobra.Command{
		Use:   "cancel ID...",
		Short: "Cancel calls that wait or run",
		Long: `Cancel asynchronous calls. One that waits never runs, and the request of one that runs is aborted. In
place of an ID, an X-Call-Id cancels all calls that have it.

With --all, cancel all calls of a function, except those that arrive after the command has begun.`,
		Example: "  weir calls cancel ID\n  weir calls cancel order-1234\n  weir calls cancel --all wc",
		Args:    cobra.ArbitraryArgs,
	}
	flags.addTo(cmd, &c, "cancel all calls of the function that the argument names")
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		if flags.all {
			return c.cancelAllCalls(cmd, args, &flags)
		}
		if len(args) == 0 {
			return missingIDError(cmd)
		}
		return c.applyToCalls(cmd, args, func(ctx context.Context, weir *client.Client, id string) (string, error) {
			err := weir.Cancel(ctx, id)
			if client.HasStatus(err, http.StatusConflict) {
				err = errors.New("the call has ended: weir calls show prints its result, and weir calls delete removes it if it has failed")
			}
			return "canceled", err
		})
	})
}

func newDeleteCallCommand() *cobra.Command {
	var c connection
	var flags bulkFlags
	cmd := &cobra.Command{
		Use:        "delete ID...",
		SuggestFor: []string{"rm", "remove", "drop"},
		Short:      "Delete failed calls",
		Long:       `Delete calls that have failed (dead letters), so that they cannot be retried. "weir calls --failed" lists them.`,
		Example:    "  weir calls delete ID\n  weir calls delete --all wc",
		Args:       cobra.ArbitraryArgs,
	}
	flags.addTo(cmd, &c, "delete all failed calls of the function that the argument names")
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		if flags.all {
			return c.deleteDeadLetters(cmd, args, &flags)
		}
		ids, err := c.resolveIDs(cmd, args)
		if err != nil {
			return err
		}
		return c.applyToCalls(cmd, ids, func(ctx context.Context, weir *client.Client, id string) (string, error) {
			return "deleted", explainNoDeadLetter(ctx, weir, id, weir.DeleteDeadLetter(ctx, id))
		})
	})
}

// applyToCalls changes each call and prints what has happened to it. An error does not stop the others.
func (c *connection) applyToCalls(cmd *cobra.Command, args []string, change func(_ context.Context, _ *client.Client, idOfCall string) (outcome string, err error)) error {
	if err := c.connect(cmd); err != nil {
		return err
	}
	var errs []error
	for _, arg := range args {
		id := callIDFromArg(arg)
		err := c.tryInstancesForCall(func(weir *client.Client) error {
			outcome, err := change(cmd.Context(), weir, id)
			if err != nil {
				return err
			}
			return printLine(cmd.OutOrStdout(), "%s %s", id, outcome)
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

// explainNoDeadLetter replaces the error for a call that is not a dead letter by one that has its state.
func explainNoDeadLetter(ctx context.Context, weir *client.Client, id string, err error) error {
	if !client.HasCode(err, contract.ErrorNoDeadLetter) {
		return err
	}
	switch call, err := weir.Call(ctx, id); {
	case err != nil:
		return err
	case call.State == storage.StateFailed || call.State == storage.StateDead:
		return errors.New("the call was canceled, retried or deleted before; weir calls --failed lists those that are kept")
	default:
		return fmt.Errorf("the call has not failed: its state is %s", call.State)
	}
}
