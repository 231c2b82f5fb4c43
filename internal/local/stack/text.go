package stack

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/spelling"
)

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// decodeText returns the text of a file in UTF-8, or in what its byte order mark says, without that mark and with \n as
// the end of lines. Other bytes stay as they are, for checkEncoding.
func decodeText(data []byte) string {
	text, _, _ := transform.Bytes(textunicode.BOMOverride(transform.Nop), data) // neither decoder fails
	return lineEnds.Replace(strings.TrimLeft(string(text), "\ufeff"))
}

// checkEncoding reports the first line of the current file that is not text in UTF-8.
func (p *parser) checkEncoding(text string) (ok bool) {
	for i, line := range strings.Split(text, "\n") {
		switch {
		case strings.Contains(line, "\x00"):
			p.fail(i+1, "the line has a NUL byte, as in a binary file or in UTF-16 without a byte order mark: save the whole file as UTF-8")
		case !utf8.ValidString(line):
			p.fail(i+1, "the text is not in UTF-8: save the file as UTF-8")
		default:
			continue
		}
		return false
	}
	return true
}

// parseDocument returns the top node of the current file. It is nil after an error.
func (p *parser) parseDocument(text string) *yaml.Node {
	if !p.checkEncoding(text) {
		return nil
	}
	parsed := text
	root, more, err := firstDocument(parsed)
	if err != nil && strings.Contains(text, "${") {
		// YAML does not allow {image: ${IMAGE}}, but faas-cli does.
		parsed = maskVariables(text)
		root, more, err = firstDocument(parsed)
		if err == nil {
			unmaskVariables(root)
		}
	}
	if err != nil {
		line, message := spelling.LocateYAMLError(parsed, func(text string) error { _, _, err := firstDocument(text); return err })
		p.fail(line, "invalid YAML: %.300s; %s", message, syntaxAdvice(parsed, line))
		return nil
	}
	if more {
		p.warn(0, "only the first YAML document is read: remove the line --- after it to use the rest")
	}
	return root
}

// firstDocument returns the top node of the first document, and whether others follow.
func firstDocument(text string) (root *yaml.Node, more bool, err error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	var first, next yaml.Node
	if err := decoder.Decode(&first); errors.Is(err, io.EOF) {
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}, false, nil
	} else if err != nil {
		return nil, false, err
	}
	err = decoder.Decode(&next)
	return first.Content[0], !errors.Is(err, io.EOF) && (err != nil || !isNull(next.Content[0])), nil
}

const (
	typographicQuotes = "“”„‘’‚«»"
	plainTextAdvice   = "use plain spaces, quotes and dashes"
)

// isInvisible reports whether a character looks like a space or like nothing, but is text to YAML.
func isInvisible(r rune) bool {
	return r > unicode.MaxASCII && unicode.IsSpace(r) || r == '\u200b' || r == '\u2060' || r == '\ufeff'
}

// isLookalike reports whether word processors and web pages put a character in place of one of ASCII.
func isLookalike(r rune) bool {
	return isInvisible(r) || strings.ContainsRune(typographicQuotes+"–—：", r)
}

// describeRune names the first character of text that matches, or returns "". The rest of text may be a secret.
func describeRune(text string, matches func(rune) bool) string {
	for _, r := range text {
		if matches(r) {
			return fmt.Sprintf("the character %q (%[1]U)", r)
		}
	}
	return ""
}

// syntaxAdvice says what to do about a syntax error in a line. YAML often fails one line after the mistake.
func syntaxAdvice(text string, line int) string {
	lines := strings.Split(text, "\n")
	for n := line; n >= max(1, line-1); n-- {
		content, _, _ := strings.Cut(lines[n-1], "#")
		if found := describeRune(content, func(r rune) bool { return isLookalike(r) || unicode.IsControl(r) }); found != "" {
			return fmt.Sprintf("line %d has %s: %s", n, found, plainTextAdvice)
		}
	}
	return "check the indentation, and put a value with special characters in single quotes"
}

// checkValue warns of characters that have probably become part of a value by accident.
func (p *parser) checkValue(line int, path, value string) {
	first, _ := utf8.DecodeRuneInString(value)
	last, _ := utf8.DecodeLastRuneInString(value)
	isQuoted := strings.ContainsRune(typographicQuotes, first) && strings.ContainsRune(typographicQuotes+`"'`, last)
	if isQuoted || isInvisible(first) || isInvisible(last) || isCommandKey(path) {
		if found := describeRune(value, isLookalike); found != "" {
			p.warn(line, "%s: the value has %s: %s", quoteForMessage(path), found, plainTextAdvice)
		}
	}
}

// quoteForMessage makes text from a file safe for a message.
func quoteForMessage(text string) string {
	text = function.HideKeys(text)
	if len(text) > 200 || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return fmt.Sprintf("%.200q", text)
	}
	return text
}
