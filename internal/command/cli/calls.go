package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func newCallsCommand() *cobra.Command {
	cmd := newListCallsCommand("calls [NAME | ID]")
	cmd.Short = "Submit, list, show, retry and cancel asynchronous calls"
	cmd.SuggestFor = []string{"async", "queue", "jobs"}
	cmd.Example = `  weir calls submit wc books.txt
  curl -i -d 'one two' localhost:8080/async-function/wc    # Location: /async-call/ID
  weir calls ID
  weir calls
  weir calls wc --failed
  weir calls retry ID
  weir calls cancel ID`
	list := newListCallsCommand("list [NAME]")
	list.Aliases = []string{"ls"}
	cmd.AddCommand(newSubmitCommand(), list, newShowCallCommand(), newRetryCommand(), newCancelCommand(), newDeleteCallCommand())
	return cmd
}

func newListCallsCommand(use string) *cobra.Command {
	var c connection
	var format outputFormat
	var onlyFailed bool
	var limit int
	cmd := &cobra.Command{
		Use:   use,
		Short: "List the calls that wait, run or have failed",
		Long: `List the asynchronous calls that wait, run or have failed, oldest first: those of one function, or of all.
A request to /async-function/NAME makes such a call, and its header Location has the ID.

A call that has failed (a dead letter) is kept for "weir calls retry". Calls that have succeeded or were canceled
are not listed, but "weir calls show ID" finds them until their result expires, by default after a day.`,
		Example:           "  weir calls list\n  weir calls list wc --failed -o json",
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: c.completeFunctionNames(1),
	}
	cmd.Flags().BoolVar(&onlyFailed, "failed", false, "list only the calls that have failed")
	cmd.Flags().IntVar(&limit, "limit", 100, "list at most this `number` of open calls, and of failed ones, for each function")
	format.addTo(cmd)
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) > 1 && cmd.HasSubCommands():
			return rejectUnknownCommand(cmd, args)
		case len(args) > 1:
			return usageError("too many arguments: expected weir calls list [NAME]")
		case limit < 1 || limit > maxCallsLimit:
			return usageError("--limit %d: expected 1 to %d", limit, maxCallsLimit)
		}
		if len(args) == 1 {
			if _, err := storage.ParseID(callIDFromArg(args[0])); err == nil {
				return c.showCall(cmd, args[0], format, false)
			}
		}
		functions, err := c.resolveFunctions(cmd, args...)
		if errors.Is(err, errNoFunction) {
			functions = make([]client.Function, 1)
			functions[0], _, err = c.findInStores(cmd, args[0], err)
		}
		cmd.SuggestionsMinimumDistance = 2
		if errors.Is(err, errNoFunction) && len(cmd.SuggestionsFor(args[0])) > 0 {
			return rejectUnknownCommand(cmd, args)
		}
		if errors.Is(err, errNoFunction) {
			if ids, notFound := c.resolveIDs(cmd, args); notFound == nil {
				return c.showCall(cmd, ids[0], format, false)
			}
		}
		if err != nil {
			return err
		}
		notices := c.readStoreNotices(cmd)
		if len(args) == 0 {
			functions = append(functions, notices.missing...)
		}
		if !format.json {
			defer notices.print(cmd)
		}
		calls, err := c.listCalls(cmd, functions, len(args) == 0 && c.namespace == "", onlyFailed, limit)
		switch {
		case err != nil:
			return err
		case format.json:
			return printJSON(cmd.OutOrStdout(), calls, "  ")
		case len(calls) == 0 && onlyFailed:
			printNote(cmd, "no call has failed")
			return nil
		case len(calls) == 0:
			printNote(cmd, `no call waits, runs or has failed; "weir calls ID" shows one that has succeeded`)
			return nil
		}
		return callsTable(calls, functions).print(cmd.OutOrStdout())
	})
}

// maxCallsLimit keeps a list within some hundred megabytes.
const maxCallsLimit = 100_000

// listCalls returns the calls of functions. With everything, it also has the dead letters of functions that were deleted.
func (c *connection) listCalls(cmd *cobra.Command, functions []client.Function, everything, onlyFailed bool, limit int) ([]storage.Call, error) {
	all, cut := []storage.Call{}, false
	add := func(calls []storage.Call, err error) error {
		all, cut = append(all, calls[:min(len(calls), limit)]...), cut || len(calls) > limit
		return err
	}
	err := c.forEachInstance(functions, everything, func(weir *client.Client, own []client.Function) error {
		for _, name := range deadLetterFilters(own, everything) {
			if err := add(weir.DeadLetters(cmd.Context(), name, limit+1)); err != nil {
				return err
			}
		}
		for _, f := range own {
			if onlyFailed {
				break
			}
			if err := add(f.Calls(cmd.Context(), limit+1)); err != nil {
				return err
			}
		}
		return nil
	})
	if cut {
		printNote(cmd, "there are more calls than the oldest %d: raise --limit to see them", limit)
	}
	slices.SortStableFunc(all, func(a, b storage.Call) int { return a.Accepted.Compare(b.Accepted) })
	return all, err
}

// deadLetterFilters returns the names by which the dead letters of functions are selected.
func deadLetterFilters(functions []client.Function, everything bool) []string {
	if everything {
		return []string{""}
	}
	return sortedUniqueValues(functions, func(f client.Function) string { return f.Name })
}

// forEachInstance calls do for each instance that has some of the functions, or with everything for each. Instances without
// a store for calls are an error only if no other has one.
func (c *connection) forEachInstance(functions []client.Function, everything bool, do func(*client.Client, []client.Function) error) error {
	var noStore error
	stores := 0
	for _, weir := range c.clients {
		own := slices.DeleteFunc(slices.Clone(functions), func(f client.Function) bool { return f.Client != weir })
		if len(own) == 0 && !everything {
			continue
		}
		switch err := do(weir, own); {
		case client.HasCode(err, contract.ErrorNoQueue):
			noStore = withStoreAdvice(err)
		case err != nil:
			return err
		default:
			stores++
		}
	}
	if stores == 0 {
		return noStore
	}
	return nil
}

func withStoreAdvice(err error) error {
	if client.HasCode(err, contract.ErrorNoQueue) {
		return fmt.Errorf("%w: start it with WEIR_DATA_DIR=DIRECTORY, or set the chart's value store.embedded=true", err)
	}
	return err
}

func callsTable(calls []storage.Call, functions []client.Function) *table {
	names := map[string]string{}
	for _, f := range functions {
		names[f.Ref.String()] = f.Name
	}
	t := new(table)
	t.addRow("ID", "FUNCTION", "STATE", "ATTEMPTS", "ACCEPTED", "REASON")
	for _, call := range calls {
		reason := joinNonEmpty(", ", describeProgress(call), call.Reason)
		if code := strconv.Itoa(call.Code); call.Code != 0 && !strings.Contains(reason, code) {
			reason = joinNonEmpty(", ", reason, "status "+code)
		}
		t.addRow(call.ID, cmp.Or(names[call.Function], call.Function), string(call.State), strconv.Itoa(startedAttempts(call)), cmp.Or(relativeTime(call.Accepted), "-"), reason)
	}
	return t
}

// startedAttempts includes the attempt that runs. The API counts only those that have ended.
func startedAttempts(call storage.Call) int {
	if call.State == storage.StateRunning {
		return call.Attempts + 1
	}
	return call.Attempts
}

// callIDFromArg returns the ID in an argument, which may also be the Location of a call, or its URL.
func callIDFromArg(arg string) string {
	if _, id, ok := strings.Cut(arg, "/async-call/"); ok {
		arg = id
	}
	return strings.TrimSpace(arg) // a header that is cut from curl's output ends in \r
}

// tryInstancesForCall calls do for one instance after another, until one knows the call.
func (c *connection) tryInstancesForCall(do func(*client.Client) error) error {
	var errs []error
	for _, weir := range c.clients {
		err := do(weir)
		if !client.HasCode(err, contract.ErrorNoQueue) && !client.HasStatus(err, http.StatusNotFound) {
			return err
		}
		errs = append(errs, err)
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return !client.HasCode(err, contract.ErrorNoQueue) }); i >= 0 {
		return errs[i]
	}
	return withStoreAdvice(errs[0])
}
