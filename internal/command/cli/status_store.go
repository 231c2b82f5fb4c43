package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue"
)

// storeStatusTimeout keeps a store that does not respond from delaying the status of the functions.
const storeStatusTimeout = time.Second

// storeNotices says what holds up calls in the stores of the instances.
type storeNotices struct {
	texts []string
	// missing has the functions that do not exist, but have calls.
	missing []client.Function
}

// readStoreNotices ignores errors other than an outage of the store: a weir may be older, or have no store.
func (c *connection) readStoreNotices(cmd *cobra.Command) (all storeNotices) {
	ctx, cancel := context.WithTimeout(cmd.Context(), storeStatusTimeout)
	defer cancel()
	for _, weir := range c.clients {
		status, err := weir.StoreStatus(ctx)
		if client.HasCode(err, contract.ErrorQueueAway) {
			status.Notices = []queue.StoreNotice{{Text: err.Error()}}
		}
		for _, n := range status.Notices {
			ref, _ := function.ParseRef(n.Function, "")
			if c.namespace != "" && n.Function != "" && ref.Namespace != c.namespace {
				continue
			}
			if len(c.clients) > 1 {
				n.Text = weir.URL + ": " + n.Text
			}
			all.texts = append(all.texts, n.Text)
			if n.Kind == queue.NoticeMissingFunction {
				all.missing = append(all.missing, client.Function{Client: weir, Name: n.Function, Ref: ref})
			}
		}
	}
	return all
}

func (n storeNotices) print(cmd *cobra.Command) {
	for _, text := range n.texts {
		printNote(cmd, "%s", text)
	}
}
