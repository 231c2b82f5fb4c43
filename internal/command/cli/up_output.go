package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/server"
)

// upNotices begin the messages that weir up prints without --verbose, although they are no warnings.
var upNotices = []string{
	"stack file: ",
	"stack reloaded",
	"function has its own port",
	"asynchronous calls of an earlier run continue",
	"replica stops when its asynchronous calls have ended",
	"weir cannot ",
}

// printStackURLs tells the user how to reach the functions as soon as that works, and later those that a reload adds.
func printStackURLs(ctx context.Context, out io.Writer, w *server.Server, user string) {
	isFirst := true
	w.FollowFunctions(ctx, func(added []function.Ref) {
		var block bytes.Buffer // for one write, which no line of the log can interrupt
		table := tabwriter.NewWriter(&block, 0, 0, 2, ' ', 0)
		if isFirst {
			fmt.Fprint(table, "weir serves these functions, and replaces one when you save its files. Ctrl-C stops weir.\n\n")
		}
		for _, ref := range added {
			fmt.Fprintf(table, "  %s\t%s", w.FunctionName(ref), w.FunctionURL(ref))
			if app := w.AppURL(ref); app != "" {
				fmt.Fprintf(table, "\t%s", app)
			}
			fmt.Fprintln(table)
		}
		if isFirst {
			fmt.Fprintf(table, "\n%s\n", serviceLines(w, "NAME", user, w.PasswordFile()))
		}
		_ = table.Flush()
		_, _ = block.WriteTo(out) // weir serves also if nobody reads this
		isFirst = false
	})
}
