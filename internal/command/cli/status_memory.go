package cli

import "github.com/spf13/cobra"

// printMemoryNotices names the instances whose own memory holds work back. The status has already reported one that does not respond.
func (c *connection) printMemoryNotices(cmd *cobra.Command) {
	for _, weir := range c.clients {
		switch notice, _ := weir.MemoryNotice(cmd.Context()); {
		case notice == "":
		case len(c.clients) > 1:
			printNote(cmd, "%s: %s", weir.URL, notice)
		default:
			printNote(cmd, "%s", notice)
		}
	}
}
