package mask

import (
	"strings"
	"unicode"
)

// Output returns the last size bytes of a program's output as plain text: valid UTF-8 without secrets, colors, or control
// characters other than newlines. output should begin earlier than that, because a secret is known by what precedes it.
func Output(output string, size int) string {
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
	text = strings.Join(lines, "\n")
	return strings.ToValidUTF8(text[max(0, len(text)-size):], "")
}
