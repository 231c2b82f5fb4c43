package spelling

import (
	"regexp"
	"sort"
	"strconv"
	"strings"
)

// This file finds the line of a syntax error in YAML. The library names no line for some errors,
// and the start of the enclosing block for others.

// MaxYAMLSizeToLocateError is the size of a text up to which LocateYAMLError may parse it twenty times.
const MaxYAMLSizeToLocateError = 2 << 20

var yamlErrorPrefix = regexp.MustCompile(`^(?:yaml: )?(?:line (\d+): )?`)

// LocateYAMLError returns the first line, from 1 on, after which parse fails as it does for the whole text, and the
// message without a line. In a text larger than MaxYAMLSizeToLocateError, the error may also be further down.
func LocateYAMLError(text string, parse func(string) error) (line int, message string) {
	lines := strings.SplitAfter(strings.TrimSuffix(text, "\n"), "\n")
	failure := func(text string) string {
		if err := parse("\n" + text); err != nil { // the library takes its first line for an unknown one
			return err.Error()
		}
		return ""
	}
	whole := failure(text)
	match := yamlErrorPrefix.FindStringSubmatch(whole)
	line, _ = strconv.Atoi(match[1])
	if len(text) > MaxYAMLSizeToLocateError {
		return max(1, line-1), whole[len(match[0]):]
	}
	return 1 + sort.Search(len(lines)-1, func(i int) bool { return failure(strings.Join(lines[:i+1], "")) == whole }), whole[len(match[0]):]
}
