package mask

import (
	"slices"
	"strings"
	"unicode"
)

const (
	// omission is the line that stands for what was left out.
	omission = "[...]"
	// maxEndFrames is how many frames can stay at each end of a shortened stack. More rarely fit.
	maxEndFrames = 32
	// messageLines is how many lines above the first frame count as the message, which may have several.
	messageLines = 3
	// endFactor times the wanted size is read of an output's end, because removing colors and secrets shortens it.
	endFactor = 4
)

// OutputEnd returns the last size bytes of a program's output as plain text: valid UTF-8 without secrets, colors, or control
// characters other than newlines. output should begin earlier than that, because a secret is known by what precedes it.
func OutputEnd(output string, size int) string {
	return lastBytes(plainText(output[startOfEnd(output, size):]), size)
}

// Output is OutputEnd, unless that would begin inside a stack trace. Then this trace gives up middle frames, if that makes
// room for its message. output must begin with a whole line.
func Output(output string, size int) string {
	text := plainText(withoutUnusedLines(output, size))
	if len(text) <= size {
		return text
	}
	lines := strings.Split(text, "\n")
	cut := strings.Count(text[:len(text)-size], "\n")
	first, end := cut+1, cut+1 // lines[first:end] is the trace below its message
	for first > 0 && continuesTrace(lines[first-1]) {
		first--
	}
	for end < len(lines) && continuesTrace(lines[end]) {
		end++
	}
	if first == 0 || !slices.ContainsFunc(lines[first:end], isFrame) {
		return lastBytes(text, size)
	}
	var message []string
	for i := max(0, first-messageLines); i < first; i++ {
		line := lines[i]
		if i < cut && len(line) > size/4 {
			line = strings.ToValidUTF8(line[:size/4], "") + omission
		}
		message = append(message, line)
	}
	withoutEarlyCauses := append([]string{omission}, lines[max(first, cut):end]...)
	for _, trace := range [][]string{lines[first:end], withoutEarlyCauses} {
		for keep := maxEndFrames; keep > 0; keep-- {
			if short := strings.Join(slices.Concat(message, dropMiddleFrames(trace, keep), lines[end:]), "\n"); len(short) <= size {
				return short
			}
		}
	}
	return lastBytes(text, size)
}

// startOfEnd returns where the lines begin that are enough for the last size bytes.
func startOfEnd(output string, size int) int {
	return strings.LastIndexAny(strings.TrimSuffix(output[:max(0, len(output)-endFactor*size)], "\r"), "\r\n") + 1
}

// withoutUnusedLines drops what Output cannot show, because masking it would cost more than starting a process. If the end
// begins inside a trace, its message and causes stay, and enough frames for dropMiddleFrames.
func withoutUnusedLines(output string, size int) string {
	start := startOfEnd(output, size)
	if first, _, _ := strings.Cut(output[start:], "\n"); !continuesTrace(plainStart(first)) {
		return output[start:]
	}
	var kept []string
	frames := 0
	for line := range strings.Lines(output[:start]) {
		switch plain := plainStart(line); {
		case !continuesTrace(plain):
			frames, kept = 0, slices.Delete(kept, 0, max(0, len(kept)-messageLines))
		case !isFrame(plain):
			frames = 0
		case frames > 2*maxEndFrames:
			kept = slices.Delete(kept, len(kept)-maxEndFrames, len(kept)-maxEndFrames+1)
		default:
			frames++
		}
		kept = append(kept, line)
	}
	return strings.Join(append(kept, output[start:]), "")
}

// plainStart returns a line whose beginning is plain text.
func plainStart(line string) string {
	if continuesTrace(line) {
		return line
	}
	return withoutControls(line)
}

func lastBytes(text string, size int) string {
	return strings.ToValidUTF8(text[max(0, len(text)-size):], "")
}

// isFrame knows the form that Java, Node and .NET print.
func isFrame(line string) bool {
	return (strings.HasPrefix(line, " ") || strings.HasPrefix(line, "\t")) && strings.HasPrefix(strings.TrimSpace(line), "at ")
}

func continuesTrace(line string) bool {
	begins := func(prefix string) bool { return strings.HasPrefix(strings.TrimSpace(line), prefix) }
	return isFrame(line) || slices.ContainsFunc([]string{"Caused by: ", "Suppressed: ", "... ", "--- End of "}, begins)
}

// dropMiddleFrames leaves keep frames at both ends of each stack.
func dropMiddleFrames(lines []string, keep int) (kept []string) {
	for len(lines) > 0 {
		frames := 0
		for frames < len(lines) && isFrame(lines[frames]) {
			frames++
		}
		part := lines[:max(1, frames)]
		lines = lines[len(part):]
		if frames > 2*keep {
			part = slices.Concat(part[:keep], []string{omission}, part[frames-keep:])
		}
		kept = append(kept, part...)
	}
	return kept
}

func withoutControls(output string) string {
	inSequence := false
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\x1b':
			inSequence = true
		case r == '\n', r == '\r':
			inSequence = false
			return '\n'
		case inSequence:
			inSequence = r < '@' || r == '['
		case r == '\t':
			return ' '
		case unicode.IsGraphic(r):
			return r
		}
		return -1
	}, strings.ReplaceAll(output, "\r\n", "\n"))
}

func plainText(output string) string {
	lines := strings.Split(strings.TrimSpace(withoutControls(output)), "\n")
	for i, line := range lines {
		lines[i] = Secrets(line)
	}
	return strings.Join(lines, "\n")
}
