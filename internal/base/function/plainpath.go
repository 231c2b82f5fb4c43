package function

import (
	"encoding/hex"
	"strings"
	"unicode"
)

// plainPath returns a raw path without the differences that some server ignores: escapes, also double ones, case, white space,
// backslashes, empty and "." segments, and the parameters of a segment. It keeps "..", and ends in a slash.
func plainPath(raw string) string {
	path := strings.Map(plainRune, unescapeValid(unescapeValid(raw)))
	var plain strings.Builder
	plain.WriteByte('/')
	for segment := range strings.SplitSeq(path, "/") {
		if end := strings.IndexAny(segment, ";?#"); end >= 0 {
			segment = segment[:end]
		}
		if segment != "" && segment != "." {
			plain.WriteString(segment)
			plain.WriteByte('/')
		}
	}
	return plain.String()
}

// plainRune is for strings.Map.
func plainRune(r rune) rune {
	switch {
	case r == '\\':
		return '/'
	case r == 0: // it ends a string in C
		return ';'
	case r <= ' ':
		return -1
	}
	return unicode.ToLower(unicode.ToUpper(r))
}

// unescapeValid decodes the valid escapes in a path, and keeps the others.
func unescapeValid(path string) string {
	var decoded strings.Builder
	for {
		before, after, found := strings.Cut(path, "%")
		decoded.WriteString(before)
		if !found {
			return decoded.String()
		}
		value, err := hex.DecodeString(after[:min(2, len(after))])
		if err != nil || len(value) == 0 {
			decoded.WriteByte('%')
			path = after
			continue
		}
		decoded.Write(value)
		path = after[2:]
	}
}
