package spelling

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	digits = "0123456789"
	quotes = `"'‘’‚“”„«»`
)

// ExplainInvalid returns a clause that says what is wrong with an invalid value and what to do, if it is one of the
// mistakes that a list of valid values does not reveal. Otherwise it returns "".
func ExplainInvalid(text string) string {
	if cause := DescribeInvisibleRune(text); cause != "" {
		return cause
	}
	text = strings.TrimSpace(text)
	first, _ := utf8.DecodeRuneInString(text)
	whole, rest := cutLeading(text, digits)
	afterComma, comma := strings.CutPrefix(rest, ",")
	fraction, unit := cutLeading(afterComma, digits)
	switch {
	case strings.ContainsRune(quotes, first):
		return "the quotes are part of the value: remove them"
	case strings.Contains(text, "${"):
		return "the variable in it was not replaced"
	case strings.Contains(text, " #"):
		return "the comment is part of the value: put it on a line of its own"
	case whole == "" || !comma || fraction == "" || strings.Contains(unit, ",") || len(text) > 32:
		return ""
	case len(fraction) == 3 && whole != "0":
		return fmt.Sprintf("it has a comma: write %q, or %q if that is a decimal comma", whole+afterComma, whole+"."+afterComma)
	}
	return fmt.Sprintf("it has a decimal comma: write %q", whole+"."+afterComma)
}

// ExplainInvalidDuration is ExplainInvalid for an invalid duration.
func ExplainInvalidDuration(text string) string {
	if cause := ExplainInvalid(text); cause != "" {
		return cause
	}
	text = strings.TrimSpace(text)
	_, isDuration := ParseDuration(text)
	_, needsUnit := ParseDuration(text + "s")
	switch {
	case mayBeMonths(text):
		return "M can mean minutes or months: write min, or use days"
	case !isDuration && needsUnit && strings.TrimRight(text, digits) != text:
		return "the last number has no unit"
	}
	return ""
}

// DescribeInvisibleRune returns a clause that names the first character that looks like a space or like nothing, as text
// that was copied from a web page has them, or "".
func DescribeInvisibleRune(text string) string {
	for _, r := range text {
		switch {
		case r == '\u00a0' || r == '\u202f' || r == '\u2007':
			return fmt.Sprintf("it has a no-break space (%U): remove it, or type a plain space", r)
		case IsInvisible(r):
			return fmt.Sprintf("it has an invisible character (%U): remove it", r)
		}
	}
	return ""
}

// IsInvisible reports whether r is a space or a formatting character outside of ASCII.
func IsInvisible(r rune) bool {
	return r > unicode.MaxASCII && (unicode.IsSpace(r) || unicode.Is(unicode.Cf, r))
}

// WithCause appends a cause, unless it is empty, to a description of valid values.
func WithCause(expected, cause string) string {
	if cause == "" {
		return expected
	}
	return expected + "; " + cause
}
