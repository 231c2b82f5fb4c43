package stack

import (
	"errors"
	"regexp"
	"strings"
)

// These errors show no part of a value, because it may be a secret.
var (
	errNoAssignment = errors.New("expected NAME=VALUE; put quotes around a value that has several lines")
	errOpenQuote    = errors.New("the quote is not closed: add one of the same kind at the end of the value")
	errAfterQuote   = errors.New("text follows the closing quote: put the whole value in quotes, of another kind than those in it")
	errBackslash    = errors.New(`between double quotes, \ must begin \n, \r, \t, \", \$ or \\: put single quotes around a value such as a Windows path`)
)

var (
	// dotenvStartPattern matches a file that begins with NAME=VALUE.
	dotenvStartPattern = regexp.MustCompile(`^(\s*#.*\n)*\s*(export[ \t]+)?[\w.-]+[ \t]*=`)
	dotenvNamePattern  = regexp.MustCompile(`^(?:export\s+)?([\w.-]+)\s*=`)
	// A # begins a comment only after a space, which may follow the = of an empty value.
	dotenvCommentPattern = regexp.MustCompile(`\s#.*`)
	// windowsPathPattern matches C:\new, whose \n is not meant as the end of a line.
	windowsPathPattern = regexp.MustCompile(`^[A-Za-z]:\\[^\\"]`)

	dotenvEscapes = map[byte]byte{'n': '\n', 'r': '\r', 't': '\t', '"': '"', '$': '$', '\\': '\\'}
)

// dotenvValue is a value of a .env file.
type dotenvValue struct {
	text string
	// source is the text as it is written, without its quotes.
	source                     string
	singleQuoted, doubleQuoted bool
}

// parseDotenv reads lines of NAME=VALUE. A value in quotes may have several lines.
func (p *parser) parseDotenv(text string) (variables []variable) {
	if !p.checkEncoding(text) {
		return nil
	}
	earlier := map[string]string{}
	for line := 1; text != ""; {
		name, value, rest, err := cutAssignment(text)
		if err != nil {
			p.fail(line, "%v", err)
		} else if name != "" {
			earlier[name] = p.expandDotenvValue(line, name, value, earlier)
			variables = append(variables, variable{name: name, value: earlier[name], at: Position{p.path, line}})
		}
		line += strings.Count(text[:len(text)-len(rest)], "\n")
		text = rest
	}
	return variables
}

// cutAssignment reads the assignment with which text begins. The name is empty for a comment or an empty line.
// rest begins with the next line, also after an error.
func cutAssignment(text string) (name string, value dotenvValue, rest string, err error) {
	line, rest, _ := strings.Cut(text, "\n")
	content := strings.TrimSpace(line)
	if content == "" || content[0] == '#' {
		return "", value, rest, nil
	}
	match := dotenvNamePattern.FindStringSubmatch(content)
	if match == nil {
		return "", value, rest, errNoAssignment
	}
	written := content[len(match[0]):]
	plain := strings.Trim(dotenvCommentPattern.ReplaceAllString(written, ""), " \t\f\r")
	if !strings.HasPrefix(plain, `"`) && !strings.HasPrefix(plain, "'") {
		return match[1], dotenvValue{text: plain, source: plain}, rest, nil
	}
	value, rest, err = cutQuotedValue(text[strings.IndexByte(text, plain[0]):])
	return match[1], value, rest, err
}

// cutQuotedValue reads from the opening quote to the end of the line that has the closing one.
func cutQuotedValue(text string) (value dotenvValue, rest string, err error) {
	end := closingQuoteIndex(text)
	if end < 0 {
		if windowsPathPattern.MatchString(text[1:]) { // it ends with \"
			return value, "", errBackslash
		}
		return value, "", errOpenQuote
	}
	value = dotenvValue{text: text[1:end], source: text[1:end], singleQuoted: text[0] == '\'', doubleQuoted: text[0] == '"'}
	after, rest, _ := strings.Cut(text[end+1:], "\n")
	if value.doubleQuoted {
		value.text, err = unescapeDotenv(value.source)
		if err != nil {
			return value, rest, err
		}
	}
	if strings.TrimSpace(dotenvCommentPattern.ReplaceAllString(after, "")) != "" {
		return value, rest, errAfterQuote
	}
	return value, rest, nil
}

// closingQuoteIndex returns where the quote ends with which text begins, or -1.
func closingQuoteIndex(text string) int {
	quote := text[0]
	for i := 1; i < len(text); i++ {
		if text[i] == quote {
			return i
		}
		if text[i] == '\\' && quote == '"' {
			i++
		}
	}
	return -1
}

// unescapeDotenv returns the value of the text between double quotes. Readers of .env files disagree about other
// escapes than dotenvEscapes, so it does not guess.
func unescapeDotenv(source string) (string, error) {
	if windowsPathPattern.MatchString(source) {
		return "", errBackslash
	}
	var value strings.Builder
	for {
		before, after, found := strings.Cut(source, `\`)
		value.WriteString(before)
		if !found {
			return value.String(), nil
		}
		meant, known := dotenvEscapes[after[0]] // a \ at the end would have escaped the quote
		if !known {
			return "", errBackslash
		}
		value.WriteByte(meant)
		source = after[1:]
	}
}
