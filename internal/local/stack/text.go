package stack

import (
	"errors"
	"fmt"
	"io"
	"regexp"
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
		// A character far before the error may be harmless, in a block of text.
		if cause := p.reportSuspiciousCharacter(text, true); cause > 0 && cause >= line-1 {
			return nil
		}
		content := strings.Split(parsed, "\n")[line-1]
		p.fail(line, "invalid YAML: %s", spelling.WithCause(fmt.Sprintf("%.300s", message), yamlErrorAdvice(message, content)))
		return nil
	}
	if more {
		p.warn(0, "only the first YAML document is read: remove the line --- after it to use the rest")
	}
	return root
}

var (
	// reservedIndicatorPattern matches a line whose value begins with a character that YAML reserves.
	reservedIndicatorPattern = regexp.MustCompile("^\\s*(?:-|[^\\s:]+:)\\s+([*&!@%`|>])")
	// partlyQuotedPattern matches a line whose value goes on after its closing quote.
	partlyQuotedPattern = regexp.MustCompile(`^\s*(?:-|[^\s:]+:)\s+(?:"[^"\\]*"|'[^']*')\s*[^\s#,\]}']`)
)

// yamlErrorAdvice says what to do about an error of the library in a line, or returns "".
func yamlErrorAdvice(message, line string) string {
	special := reservedIndicatorPattern.FindStringSubmatch(line)
	switch {
	case strings.Contains(message, "escape") || strings.Contains(message, "hexdecimal"):
		return `use single quotes around a value that contains \`
	case partlyQuotedPattern.MatchString(line):
		return "put the whole value in quotes, of another kind than those in it"
	case strings.HasPrefix(message, "mapping values are not allowed"), strings.HasPrefix(message, "did not find expected key"):
		return `check the indentation of this line and the one before, and put quotes around values that contain ": "`
	case special != nil:
		return "put quotes around a value that begins with " + special[1]
	}
	return ""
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

const typographicQuotes = "“”„‘’‚«»"

// isInvisible reports whether a character looks like a space or like nothing, but is text to YAML.
func isInvisible(r rune) bool {
	return r > unicode.MaxASCII && unicode.IsSpace(r) || r == '\u200b' || r == '\u2060' || r == '\ufeff'
}

// describeRune says what is wrong with a character that word processors and web pages put in place of
// one of YAML, or returns "".
func describeRune(r rune) string {
	switch {
	case r == '\u00a0' || r == '\u202f':
		return fmt.Sprintf("a no-break space (%U): replace it with a normal space", r)
	case isInvisible(r):
		return fmt.Sprintf("an invisible character (%U): remove it, or replace it with a normal space", r)
	case strings.ContainsRune(typographicQuotes, r):
		return fmt.Sprintf(`a typographic quote (%c): replace it with " or '`, r)
	case r == '–' || r == '—':
		return fmt.Sprintf("a typographic dash (%c): replace it with - or --", r)
	case r == '：':
		return "a full-width colon (：): replace it with : and a space"
	}
	return ""
}

// describeFirstRune describes the first such character of text.
func describeFirstRune(text string) string {
	for _, r := range text {
		if problem := describeRune(r); problem != "" {
			return problem
		}
	}
	return ""
}

// valueStartPattern matches a line up to the first character of its value.
var valueStartPattern = regexp.MustCompile(`^[ \t]*(- +)?([\w./-]+:? *)?.?`)

// reportSuspiciousCharacter reports the first line with a character that is the likely cause of errors. It
// returns its number, or 0. Some characters are only a cause if the text is invalid YAML.
func (p *parser) reportSuspiciousCharacter(text string, invalid bool) (number int) {
	for i, line := range strings.Split(text, "\n") {
		content := strings.TrimLeft(line, " \t")
		isControl := func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\u0085' }
		switch problem := describeFirstRune(valueStartPattern.FindString(line)); {
		case strings.ContainsFunc(line, isControl):
			r, _ := utf8.DecodeRuneInString(line[strings.IndexFunc(line, isControl):])
			p.fail(i+1, "the line has a control character (%U): expected text in UTF-8", r)
		case invalid && strings.Contains(line[:len(line)-len(content)], "\t"):
			p.fail(i+1, "the line is indented with a tab, which YAML does not allow: use spaces")
		case invalid && strings.HasPrefix(line, "```"):
			p.fail(i+1, "the line is a code fence of Markdown: remove it, and the one at the end")
		case problem != "":
			p.fail(i+1, "the line has %s", problem)
		default:
			continue
		}
		return i + 1
	}
	return 0
}

// checkValue warns of characters that have probably become part of a value by accident.
func (p *parser) checkValue(line int, path, value string) {
	first, _ := utf8.DecodeRuneInString(value)
	last, _ := utf8.DecodeLastRuneInString(value)
	switch {
	case isInvisible(first), strings.ContainsRune(typographicQuotes, first) && strings.ContainsRune(typographicQuotes+`"'`, last):
		p.warn(line, "%s: the value begins with %s", quoteForMessage(path), describeRune(first))
	case isInvisible(last):
		p.warn(line, "%s: the value ends with %s", quoteForMessage(path), describeRune(last))
	case isCommandKey(path) && describeFirstRune(value) != "":
		p.warn(line, "%s: the command has %s", quoteForMessage(path), describeFirstRune(value))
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
