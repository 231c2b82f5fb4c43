package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

// outputFormat is the flag -o.
type outputFormat struct{ json bool }

func (o *outputFormat) addTo(cmd *cobra.Command) {
	cmd.Flags().VarP(o, "output", "o", "the `format`: text or json")
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{"text", "json"}, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
}

func (o *outputFormat) Type() string { return "format" }

func (o *outputFormat) String() string {
	if o.json {
		return "json"
	}
	return "text"
}

func (o *outputFormat) Set(text string) error {
	o.json = text == "json"
	if !o.json && text != "text" {
		return errors.New("expected text or json")
	}
	return nil
}

var colorCode = regexp.MustCompile(`\x1b\[[0-9;]*m`)

// isTerminalControl reports whether a character could move the cursor, change the terminal or reorder text.
func isTerminalControl(r rune) bool {
	return r != '\t' && unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}

// sanitizeForTerminal returns text from outside as one harmless line: without colors, and with other control characters escaped.
func sanitizeForTerminal(text string) string {
	text = colorCode.ReplaceAllString(strings.TrimSuffix(text, "\r"), "")
	var b strings.Builder
	for _, r := range text { // an invalid byte becomes U+FFFD
		if isTerminalControl(r) {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// sanitizeLinesForTerminal is sanitizeForTerminal for a text that keeps its line breaks.
func sanitizeLinesForTerminal(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = sanitizeForTerminal(lines[i])
	}
	return strings.Join(lines, "\n")
}

// printLine writes a line that may contain text from outside.
func printLine(to io.Writer, format string, args ...any) error {
	_, err := fmt.Fprintln(to, sanitizeForTerminal(fmt.Sprintf(format, args...)))
	return err
}

// printNote tells the user something that does not belong to the output.
func printNote(cmd *cobra.Command, format string, args ...any) {
	_ = printLine(cmd.ErrOrStderr(), "weir: "+format, args...) // there is no other place to report it
}

// printJSON writes a value as JSON, on one line if indent is empty.
func printJSON(to io.Writer, v any, indent string) error {
	var text, escaped bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", indent)
	if err := encoder.Encode(v); err != nil {
		return err
	}
	for _, r := range text.String() {
		if r >= utf8.RuneSelf-1 && isTerminalControl(r) { // the encoder has escaped those below DEL
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	_, err := escaped.WriteTo(to)
	return err
}

// table is text in aligned columns.
type table struct{ text strings.Builder }

// addRow adds a line. An empty one ends the columns above it.
func (t *table) addRow(cells ...string) {
	for i, cell := range cells {
		cells[i] = strings.ReplaceAll(sanitizeForTerminal(cell), "\t", " ")
	}
	t.text.WriteString(strings.TrimRight(strings.Join(cells, "\t"), "\t") + "\n")
}

// addField adds a line with a name and a value, unless the value is empty.
func (t *table) addField(name, value string) {
	if value != "" {
		t.addRow(name+":", value)
	}
}

func (t *table) print(to io.Writer) error {
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	_, err := io.WriteString(w, t.text.String())
	return errors.Join(err, w.Flush())
}

func joinNonEmpty(separator string, texts ...string) (all string) {
	for _, text := range texts {
		if all != "" && text != "" {
			all += separator
		}
		all += text
	}
	return all
}

// relativeTime returns a text such as "5m3s ago" or "in 2s", and "" for the zero time.
func relativeTime(t time.Time) string {
	switch d := time.Since(t).Round(time.Second); {
	case t.IsZero():
		return ""
	case d < 0:
		return "in " + (-d).String()
	default:
		return d.String() + " ago"
	}
}
