package storage

import "strings"

// MaxReasonLength limits the texts of responses and errors in the state of a call.
const MaxReasonLength = 256

// TruncateReason makes an outside text fit for a reason or a header: short, valid UTF-8, and without control characters.
func TruncateReason(text string) string {
	text = strings.ToValidUTF8(strings.Map(controlToSpace, text), "�")
	if len(text) > MaxReasonLength {
		text = strings.ToValidUTF8(text[:MaxReasonLength], "") + "…"
	}
	return text
}

func controlToSpace(c rune) rune {
	if c < ' ' || c == 0x7f {
		return ' '
	}
	return c
}
