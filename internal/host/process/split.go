package process

import (
	"errors"
	"strings"
)

// Errors of SplitCommand.
var (
	errQuote     = errors.New("a quote is not closed")
	errBackslash = errors.New("ends in a backslash")
	errNUL       = errors.New("contains a NUL byte")
)

// SplitCommand splits a command into words like a POSIX shell, but expands nothing:
// variables, globs, ~, comments and operators are ordinary text. Words are separated by
// blanks. In single quotes every character is literal. In double quotes a backslash
// escapes $ ` " \ and newline, elsewhere any character.
func SplitCommand(command string) ([]string, error) {
	var (
		words  []string
		word   strings.Builder
		inWord bool // also in an empty word: ''
	)
	for i := 0; i < len(command); {
		c := command[i]
		i++
		switch c {
		case 0:
			return nil, errNUL
		case ' ', '\t', '\n':
			if inWord {
				words = append(words, word.String())
				word.Reset()
				inWord = false
			}
		case '\\':
			if i == len(command) {
				return nil, errBackslash
			}
			if command[i] == 0 {
				return nil, errNUL
			}
			if command[i] != '\n' { // backslash and newline continue the line
				word.WriteByte(command[i])
				inWord = true
			}
			i++
		case '\'', '"':
			n, err := readQuoted(&word, command[i:], c)
			if err != nil {
				return nil, err
			}
			i += n
			inWord = true
		default:
			word.WriteByte(c)
			inWord = true
		}
	}
	if inWord {
		words = append(words, word.String())
	}
	return words, nil
}

// readQuoted appends the text up to the closing quote to word. It returns the number of
// bytes read from s, including the quote.
func readQuoted(word *strings.Builder, s string, quote byte) (consumed int, err error) {
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == quote:
			return i + 1, nil
		case c == 0:
			return 0, errNUL
		case c == '\\' && quote == '"' && i+1 < len(s) && strings.IndexByte("$`\"\\\n", s[i+1]) >= 0:
			i++
			if s[i] != '\n' {
				word.WriteByte(s[i])
			}
		default:
			word.WriteByte(c)
		}
	}
	return 0, errQuote
}
