package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

func newScaleCommand() *cobra.Command {
	var c connection
	var replicas string
	cmd := &cobra.Command{
		Use:        "scale NAME REPLICAS",
		SuggestFor: []string{"stop", "sleep"},
		Short:      "Set the number of replicas of a function",
		Long: `Set the number of replicas of a function now. The autoscaler goes on from there: it removes replicas that the
load does not need, and a request starts a function that is at zero.

For a lasting change, set the function's annotation weir/min, weir/max or weir/stopped.`,
		Example: `  weir scale hello 3
  weir scale shop -n team --replicas 0`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: c.completeFunctionNames(1),
	}
	cmd.Flags().StringVar(&replicas, "replicas", "", "the `number` of replicas, in place of the second argument")
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		const usage = "expected weir scale NAME REPLICAS, such as weir scale hello 3"
		if replicas != "" {
			args = append(args, replicas)
		}
		if len(args) != 2 {
			return usageError(usage)
		}
		n, err := strconv.ParseUint(args[1], 10, 31)
		if err != nil {
			return usageError("%.32q is not a number of replicas: "+usage, args[1])
		}
		functions, err := c.resolveFunctions(cmd, args[0])
		if err != nil {
			return err
		}
		f := functions[0]
		if err := f.Scale(cmd.Context(), int(n)); err != nil {
			return fmt.Errorf("%s was not scaled: %w", f.Name, err)
		}
		d, err := f.Describe(cmd.Context())
		if err == nil && d.Replicas < int(n) && f.Client.Dir != "" { // Kubernetes reports the new number later
			return fmt.Errorf("%s has only %s: see weir's log for the limit that it has reached", f.Name, format.Count(d.Replicas, "replica"))
		}
		return printLine(cmd.OutOrStdout(), "%s is scaled to %s; the autoscaler may change that again", f.Name, format.Count(int(n), "replica"))
	})
}
