package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// maxSearchedCalls is how many dead letters, and how many open calls of each function, are searched for an X-Call-Id.
	// That takes a few seconds.
	maxSearchedCalls = 10_000
	// maxSuggestedIDs limits the error for an X-Call-Id that many calls have.
	maxSuggestedIDs = 5
)

func missingIDError(cmd *cobra.Command) error {
	return usageError("expected %s ID; weir calls lists the IDs", cmd.CommandPath())
}

// resolveIDs returns the ID of the call that each argument names. That may also be the X-Call-Id of one call in the list of weir calls.
func (c *connection) resolveIDs(cmd *cobra.Command, args []string) (ids []string, err error) {
	if len(args) == 0 {
		return nil, missingIDError(cmd)
	}
	var listed []storage.Call
	for _, arg := range args {
		id := callIDFromArg(arg)
		_, invalid := storage.ParseID(id)
		if invalid == nil {
			ids = append(ids, id)
			continue
		}
		if listed == nil {
			listed = c.searchableCalls(cmd)
		}
		switch found := idsWithCallID(listed, id); len(found) {
		case 0:
			return nil, usageError("%.64q: %w, or from weir calls. An X-Call-Id finds only a call that waits, runs or has failed", arg, invalid)
		case 1:
			ids = append(ids, found[0])
		default:
			return nil, fmt.Errorf("%d calls have the X-Call-Id %.64q: name one by its ID, such as %s", len(found), id, strings.Join(found[:min(len(found), maxSuggestedIDs)], ", "))
		}
	}
	return ids, nil
}

// searchableCalls returns what it can read of the calls that have not succeeded. It ignores errors, because a mistyped ID is
// the user's mistake whether weir responds or not.
func (c *connection) searchableCalls(cmd *cobra.Command) []storage.Call {
	all := []storage.Call{}
	functions, _ := c.resolveFunctions(cmd)
	_ = c.forEachInstance(functions, true, func(weir *client.Client, own []client.Function) error {
		dead, err := weir.DeadLetters(cmd.Context(), "", maxSearchedCalls)
		if err != nil {
			return err
		}
		all = append(all, dead...)
		for _, f := range own {
			open, _ := f.Calls(cmd.Context(), maxSearchedCalls)
			all = append(all, open...)
		}
		return nil
	})
	return all
}

func idsWithCallID(calls []storage.Call, callID string) (ids []string) {
	for _, call := range calls {
		if callID != "" && call.CallID == callID && !slices.Contains(ids, call.ID) {
			ids = append(ids, call.ID)
		}
	}
	return ids
}
