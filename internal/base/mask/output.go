package mask

import (
	"strings"
	"unicode"
)

const (
	// omission is the line that stands for what was left out.
	omission = "[...]"
	// keptFrames is enough to show where an exception was thrown, and leaves room for its causes.
	keptFrames = 5
)

// Output returns a program's output as plain text: valid UTF-8 without secrets, colors, or control characters other than
// newlines. If that has more than size bytes, it loses the deeper frames of stack traces, and then its middle.
func Output(output string, size int) string {
	text := plainText(output)
	if len(text) > size {
		text = shortenTraces(text)
	}
	if len(text) > size {
		return joinEnds(text, text, size)
	}
	return text
}

// OutputEnds is Output for the beginning and the end of a longer output. Each should have several times size bytes, because a
// secret is known by what surrounds it.
func OutputEnds(first, last string, size int) string {
	last = shortenTraces(plainText(last))
	if _, rest, found := strings.Cut(last, "\n"); found && len(last) <= size {
		last = rest // the first line may begin inside a secret
	}
	return joinEnds(plainText(first), last, size)
}

// joinEnds gives a quarter of size to the beginning of first, and the rest to the end of last.
func joinEnds(first, last string, size int) string {
	first = first[:min(len(first), size/4)]
	if i := strings.LastIndexByte(first, '\n'); i > len(first)/2 {
		first = first[:i]
	}
	first += "\n" + omission + "\n"
	room := max(0, size-len(first))
	return strings.ToValidUTF8(first+last[max(0, len(last)-room):], "")
}

// shortenTraces keeps the first frames below each message, in the form that Java, Node and .NET print.
func shortenTraces(text string) string {
	var kept []string
	frames := 0
	for line := range strings.SplitSeq(text, "\n") {
		frames++
		if !strings.HasPrefix(line, " ") || !strings.HasPrefix(strings.TrimSpace(line), "at ") {
			frames = 0
		}
		if frames <= keptFrames {
			kept = append(kept, line)
		} else if frames == keptFrames+1 {
			kept = append(kept, omission)
		}
	}
	return strings.Join(kept, "\n")
}

func plainText(output string) string {
	inSequence := false
	text := strings.Map(func(r rune) rune {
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
	lines := strings.Split(strings.TrimSpace(text), "\n")
	for i, line := range lines {
		lines[i] = Secrets(line)
	}
	return strings.Join(lines, "\n")
}
