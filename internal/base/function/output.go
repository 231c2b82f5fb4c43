package function

import "strings"

// Output is the end of what a program has written, in one part for each source. It is plain text without known secrets,
// but only the function's owner may see it.
type Output []OutputPart

// OutputPart is the end of one source.
type OutputPart struct {
	// Source is for people, such as "Standard error".
	Source string `json:"source"`
	Text   string `json:"text"`
}

// Lines returns the lines of all parts.
func (o Output) Lines() (lines []string) {
	for _, part := range o {
		lines = append(lines, strings.Split(part.Text, "\n")...)
	}
	return lines
}
