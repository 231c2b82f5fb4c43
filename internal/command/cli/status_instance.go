package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/api"
)

// instanceStatus is what the instances of weir say about themselves.
type instanceStatus struct {
	// memory has a note for each whose own memory holds work back, and stacks one for each rejected stack file.
	memory, stacks []string
	unbuilt        []unbuiltFunction
}

type unbuiltFunction struct {
	api.UnbuiltFunction
	shortName, gateway string
}

// readInstanceStatus selects the unbuilt functions by the arguments of weir status. It ignores errors: the status has
// already reported an instance that does not respond, and an owner's key cannot read this.
func (c *connection) readInstanceStatus(cmd *cobra.Command, names []string) (s instanceStatus) {
	for _, weir := range c.clients {
		info, _ := weir.Info(cmd.Context())
		prefix := ""
		if len(c.clients) > 1 {
			prefix = weir.URL + ": "
		}
		if info.MemoryNotice != "" {
			s.memory = append(s.memory, prefix+info.MemoryNotice)
		}
		if info.Stack.Rejected != "" {
			s.stacks = append(s.stacks, prefix+info.Stack.Rejected)
		}
		for _, f := range info.Stack.Unbuilt {
			name, namespace, _ := strings.Cut(f.Name, ".")
			isNamed := len(names) == 0 || names[0] == name || names[0] == f.Name
			if isNamed && (c.namespace == "" || c.namespace == namespace) {
				s.unbuilt = append(s.unbuilt, unbuiltFunction{UnbuiltFunction: f, shortName: name, gateway: weir.URL})
			}
		}
	}
	return s
}

func (s instanceStatus) printNotes(cmd *cobra.Command) {
	for _, note := range append(s.memory, s.stacks...) {
		for line := range strings.SplitSeq(note, "\n") {
			printNote(cmd, "%s", line)
		}
	}
}

func (f unbuiltFunction) details() *table {
	t := new(table)
	t.addRow(f.shortName + ": " + withTrouble(f.Health, f.Summary))
	addOutput(t, f.Health.Output)
	return t
}
