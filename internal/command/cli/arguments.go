package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// singleDashFlagCommands accept flags as Go's package flag does: each with one dash or two.
var singleDashFlagCommands = []string{"up", "generate", "inject"}

// normalizeFlagDashes rewrites flags such as -namespace and --f to the forms that cobra expects.
func normalizeFlagDashes(root *cobra.Command, args []string) []string {
	args = append([]string{}, args...) // cobra takes nil for os.Args
	if len(args) == 0 {
		return args
	}
	switch args[0] {
	case "-version", "--version":
		return []string{"version"}
	case "--":
		return normalizeFlagDashes(root, args[1:])
	}
	if cmd, _, _ := root.Find(args[:1]); cmd == root && !strings.HasPrefix(args[0], "-") && !strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		return args[:1] // the error is the unknown command, not one of its flags
	}
	cmd, first := root, 0
	if slices.Contains(singleDashFlagCommands, args[0]) {
		cmd, _, _ = root.Find(args[:1])
		first = 1
	}
	cmd.InitDefaultHelpFlag()
	for i := first; i < len(args) && args[i] != "--"; i++ {
		if !strings.HasPrefix(args[i], "-") {
			if cmd == root {
				break
			}
			continue
		}
		text := strings.TrimPrefix(args[i][1:], "-")
		name, value, hasValue := strings.Cut(text, "=")
		flag := cmd.Flags().Lookup(name)
		if len(name) == 1 {
			flag = cmd.Flags().ShorthandLookup(name)
		}
		switch {
		case flag == nil && len(name) > 1:
			args[i] = "--" + text // or -files would mean -f iles
		case flag == nil:
		case hasValue:
			args[i] = "--" + flag.Name + "=" + value
		default:
			args[i] = "--" + flag.Name
			if flag.NoOptDefVal == "" {
				i++ // the next argument is its value, whatever it looks like
			}
		}
	}
	return args
}
