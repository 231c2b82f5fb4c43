package child

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
)

// The status shows a program's last output beside a failure. It is taken from the History when it is needed, so it costs
// a healthy program nothing. Each stream has its own limit, because a program may flush a long stdout after its fatal error.

const (
	// maxExcerptBytes is how much of each stream is shown.
	maxExcerptBytes = 2 << 10
	// maxExcerptInputBytes is how much of each is read for that. It reaches the message above several hundred stack frames.
	maxExcerptInputBytes = 64 << 10
)

// lineSource says who has written a line of a replica.
type lineSource uint8

const (
	sourceStdout lineSource = iota
	sourceStderr
	sourceWatchdog
	lineSources
)

var sourceNames = [lineSources]string{sourceStdout: "Standard output", sourceStderr: "Standard error", sourceWatchdog: "Log of fwatchdog"}

// LastOutput returns the end of what a replica has written from line number from on. An empty name selects all replicas.
// fwatchdog's lines only stand in for a program that has written nothing, such as one that was not found.
func (h *History) LastOutput(replica string, from int) (output function.Output) {
	for source, lines := range h.lastLines(replica, from) {
		if lineSource(source) == sourceWatchdog && len(output) > 0 {
			break
		}
		var text strings.Builder
		for _, line := range slices.Backward(lines) {
			text.WriteString(withoutDecoration(line, lineSource(source)) + "\n")
		}
		if excerpt := mask.Excerpt(text.String(), maxExcerptBytes); excerpt != "" {
			output = append(output, function.OutputPart{Source: sourceNames[source], Text: excerpt})
		}
	}
	return output
}

// lastLines returns the lines for LastOutput, the newest first.
func (h *History) lastLines(replica string, from int) (lines [lineSources][]string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var sizes [lineSources]int
	for _, l := range slices.Backward(h.lines[max(0, from-h.dropped):]) {
		isSelected := replica == "" || l.replica == replica
		if isSelected && sizes[l.source] < maxExcerptInputBytes {
			lines[l.source] = append(lines[l.source], l.text)
			sizes[l.source] += len(l.text) + 1
		}
	}
	return lines
}

// withoutDecoration removes what fwatchdog adds to a line for prefix_logs or log_format.
func withoutDecoration(line string, source lineSource) string {
	if prefix := linePrefix.FindStringSubmatch(line); prefix != nil {
		isAdded := prefix[1] != "" || source == sourceWatchdog // otherwise the time is the program's own
		if isAdded {
			return line[len(prefix[0]):]
		}
	}
	var wrapped struct{ Msg string }
	isWrapped := strings.HasSuffix(line, `,"stream":"stdout"}`) || strings.HasSuffix(line, `,"stream":"stderr"}`)
	if isWrapped && json.Unmarshal([]byte(line), &wrapped) == nil {
		return wrapped.Msg
	}
	return line
}
