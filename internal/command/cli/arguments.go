package cli

import (
	"strings"

	"github.com/spf13/cobra"
)

// argumentsFor returns the arguments that cobra is to parse.
func argumentsFor(root *cobra.Command, args []string) []string {
	if len(args) == 0 {
		return []string{} // cobra takes nil for os.Args
	}
	if args[0] == "-version" || args[0] == "--version" { // fwatchdog has the first spelling
		return []string{"version"}
	}
	isName := !strings.HasPrefix(args[0], "-") && !strings.HasPrefix(args[0], cobra.ShellCompRequestCmd)
	if cmd, _, _ := root.Find(args[:1]); cmd == root && isName {
		return args[:1] // the error is the unknown command, not one of its flags
	}
	return args
}
