package cli

import (
	"bufio"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/queue"
)

var errNotConfirmed = errors.New("nothing was changed: answer y, or use --yes")

// bulkFlags are --all and --yes of the commands that remove calls.
type bulkFlags struct{ all, yes bool }

// addTo adds the flags, and completes the name of a function after --all.
func (f *bulkFlags) addTo(cmd *cobra.Command, c *connection, usage string) {
	cmd.Flags().BoolVar(&f.all, "all", false, usage)
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "with --all, do not ask first on a terminal")
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if !f.all {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return c.completeFunctionNames(1)(cmd, args, prefix)
	}
}

// confirm asks a question if stdin is a terminal, and returns an error unless the answer is yes.
func (f *bulkFlags) confirm(cmd *cobra.Command, format string, args ...any) error {
	in := cmd.InOrStdin()
	if f.yes || !isTerminal(in) {
		return nil
	}
	fmt.Fprint(cmd.ErrOrStderr(), sanitizeForTerminal(fmt.Sprintf(format, args...)), " [y/N] ")
	line, _ := bufio.NewReader(in).ReadString('\n') // no answer means no
	if answer := strings.ToLower(strings.TrimSpace(line)); answer != "y" && answer != "yes" {
		return errNotConfirmed
	}
	return nil
}

// backlogSnapshotOf returns the function that args name, and what it has in the store now. Calls outlive their function, so the
// name may also be one that only a store knows.
func (c *connection) backlogSnapshotOf(cmd *cobra.Command, args []string) (client.Function, queue.BacklogSnapshot, error) {
	if len(args) != 1 || args[0] == "" {
		return client.Function{}, queue.BacklogSnapshot{}, usageError("expected %s --all NAME, with the name of one function", cmd.CommandPath())
	}
	found, err := c.resolveFunctions(cmd, args[0])
	if err == nil {
		extent, err := found[0].BacklogSnapshot(cmd.Context())
		return found[0], extent, withStoreAdvice(err)
	}
	if !errors.Is(err, errNoFunction) {
		return client.Function{}, queue.BacklogSnapshot{}, err
	}
	return c.findInStores(cmd, args[0], err)
}

// findInStores returns a function that does not exist but has calls or dead letters, and otherwise err.
func (c *connection) findInStores(cmd *cobra.Command, name string, err error) (client.Function, queue.BacklogSnapshot, error) {
	var found []client.Function
	if !strings.Contains(name, ".") {
		name = joinNonEmpty(".", name, c.namespace)
	}
	var extent queue.BacklogSnapshot
	for _, weir := range c.clients {
		f := client.Function{Client: weir, Name: name}
		if e, err := f.BacklogSnapshot(cmd.Context()); err == nil && e.Calls+e.DeadLetters > 0 {
			found, extent = append(found, f), e
		}
	}
	if len(found) > 1 {
		err = fmt.Errorf("several instances of weir have calls of %s: select one with --url", name)
	}
	if len(found) != 1 {
		return client.Function{}, queue.BacklogSnapshot{}, err
	}
	return found[0], extent, nil
}

func (c *connection) cancelAllCalls(cmd *cobra.Command, args []string, flags *bulkFlags) error {
	f, extent, err := c.backlogSnapshotOf(cmd, args)
	if err == nil && extent.Calls > 0 {
		err = flags.confirm(cmd, "Cancel %s of %s at %s? Canceled calls cannot be retried.", format.Count(extent.Calls, "call"), f.Name, f.Client.URL)
	}
	if err != nil {
		return err
	}
	var total queue.CanceledPage
	if extent.Calls > 0 {
		total, err = f.CancelAll(cmd.Context(), extent)
	}
	if err != nil {
		return fmt.Errorf("stopped after at least %s: %w; the others still run, so repeat the command", format.Count(total.Canceled, "canceled call"), err)
	}
	if err := printLine(cmd.OutOrStdout(), "%s canceled", format.Count(total.Canceled, "call")); err != nil || total.Unreadable == 0 {
		return err
	}
	return fmt.Errorf("%s stayed in the queue, because this weir cannot read them: if an update is under way, repeat the command after it", format.Count(total.Unreadable, "call"))
}

func (c *connection) deleteDeadLetters(cmd *cobra.Command, args []string, flags *bulkFlags) error {
	f, extent, err := c.backlogSnapshotOf(cmd, args)
	if err == nil && extent.DeadLetters > 0 {
		err = flags.confirm(cmd, "Delete %s of %s at %s? Deleted calls cannot be retried.", format.Count(extent.DeadLetters, "failed call"), f.Name, f.Client.URL)
	}
	deleted := 0
	if err == nil && extent.DeadLetters > 0 {
		deleted, err = f.DeleteDeadLetters(cmd.Context(), extent)
	}
	if err != nil {
		return err
	}
	return printLine(cmd.OutOrStdout(), "%s deleted", format.Count(deleted, "failed call"))
}
