package mask

import (
	"fmt"
	"strings"
)

// maxExcerptLineLength keeps one line, such as that of a minified script, from displacing all others. It counts bytes.
const maxExcerptLineLength = 400

// Excerpt is Output for a reader: it begins with a whole line, counts a repeated line in place of showing it again,
// and marks each place where it leaves something out. The result may exceed size by one mark.
func Excerpt(output string, size int) string {
	whole := strings.Join(condense(strings.Split(plainText(output), "\n")), "\n")
	if len(whole) <= size {
		return whole
	}
	end := Output(whole, size)
	first, rest, _ := strings.Cut(end, "\n")
	if strings.HasPrefix(whole, first+"\n") && !strings.HasSuffix(whole, end) { // it has only lost frames
		return end
	}
	if before, isEnd := strings.CutSuffix(whole, end); isEnd && !strings.HasSuffix(before, "\n") {
		end = rest
	}
	return omission + "\n" + end
}

// condense shortens long lines, and replaces repetitions by their number.
func condense(lines []string) (condensed []string) {
	for len(lines) > 0 {
		line := lines[0]
		times := 1
		for times < len(lines) && lines[times] == line {
			times++
		}
		lines = lines[times:]
		if len(line) > maxExcerptLineLength {
			line = strings.ToValidUTF8(line[:maxExcerptLineLength], "") + omission
		}
		if times > 1 && strings.TrimSpace(line) != "" {
			line += fmt.Sprintf(" [%d times]", times)
		}
		condensed = append(condensed, line)
	}
	return condensed
}
