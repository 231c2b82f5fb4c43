package cli

import (
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
)

// withTrouble puts a function's trouble before its summary, as the dashboard does with a label.
func withTrouble(h api.Health, summary string) string {
	if h.Trouble == "" {
		return summary
	}
	return "[" + h.Trouble + "] " + summary
}

// addOutput adds a section for each part of a program's output.
func addOutput(t *table, output function.Output) {
	for _, part := range output {
		t.addRow()
		t.addRow(part.Source + ":")
		for line := range strings.SplitSeq(part.Text, "\n") {
			t.addRow("  " + line)
		}
	}
}
