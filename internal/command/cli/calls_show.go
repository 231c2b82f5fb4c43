package cli

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func newShowCallCommand() *cobra.Command {
	var c connection
	var format outputFormat
	var onlyResult bool
	cmd := &cobra.Command{
		Use:        "show ID",
		SuggestFor: []string{"get", "describe", "status", "result"},
		Short:      "Show the state and the result of a call",
		Long: `Show the state of an asynchronous call, its attempts, and the response of the function. The ID is in the
header Location of the response to /async-function/NAME, and in the list of "weir calls". A call in that list
is also found by its X-Call-Id.

Until the call ends, and while it is kept as a failed call, the path and the start of its request are shown too.
So is an excerpt of a failed attempt's standard error, if the function runs a process for each request.`,
		Example: "  weir calls show ID\n  weir calls show ID --result > thumbnail.png",
		Args:    cobra.ArbitraryArgs,
	}
	cmd.Flags().BoolVar(&onlyResult, "result", false, "print only the body of the response; fail unless the call has succeeded and the body is complete")
	format.addTo(cmd)
	return c.setUpCommand(cmd, func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) > 1:
			return usageError("too many arguments: expected weir calls show ID")
		case onlyResult && format.json:
			return usageError("--result and -o json exclude each other: use one")
		}
		ids, err := c.resolveIDs(cmd, args)
		if err != nil {
			return err
		}
		return c.showCall(cmd, ids[0], format, onlyResult)
	})
}

type showCallOutput struct {
	storage.Call
	Request *queue.RequestPreview `json:"request,omitempty"`
}

func (c *connection) showCall(cmd *cobra.Command, arg string, format outputFormat, onlyResult bool) error {
	if err := c.connect(cmd); err != nil {
		return err
	}
	var call storage.Call
	var request *queue.RequestPreview
	err := c.tryInstancesForCall(func(weir *client.Client) (err error) {
		call, err = weir.Call(cmd.Context(), callIDFromArg(arg))
		if err != nil || onlyResult || call.State == storage.StateSucceeded {
			return err
		}
		request, err = weir.CallRequest(cmd.Context(), callIDFromArg(arg))
		if err != nil {
			printNote(cmd, "the request is not shown: %v", err)
		} else if request != nil {
			call.Stderr, request.Stderr = request.Stderr, ""
		}
		return nil
	})
	out := cmd.OutOrStdout()
	switch {
	case err != nil:
		return err
	case format.json:
		return printJSON(out, showCallOutput{call, request}, "  ")
	case onlyResult:
		return printResult(out, call)
	}
	if err := callDetails(call, request).print(out); err != nil || call.Result == nil || len(call.Result.Body) == 0 {
		return err
	}
	body := strings.TrimSuffix(string(call.Result.Body), "\n")
	if !isText(call.Result) {
		body = "The result is not text. Save it with: weir calls show " + call.ID + " --result > FILE"
	}
	_, err = fmt.Fprintf(out, "\n%s\n", sanitizeLinesForTerminal(body))
	return err
}

func isText(r *storage.Result) bool {
	body := r.Body
	if isTruncated(r) { // perhaps within a character
		for i := 1; i < utf8.UTFMax && len(body) > 0 && !utf8.Valid(body); i++ {
			body = body[:len(body)-1]
		}
	}
	return utf8.Valid(body) && !strings.ContainsRune(string(body), 0)
}

func isTruncated(r *storage.Result) bool { return r.Cut || int64(len(r.Body)) < r.Size }

// printResult writes the body of the response, and changes its text only for a terminal.
func printResult(to io.Writer, call storage.Call) error {
	switch {
	case call.State != storage.StateSucceeded:
		return fmt.Errorf("the call has not succeeded: its state is %s; see weir calls show %s", call.State, call.ID)
	case call.Result == nil:
		return nil
	}
	if r := call.Result; isTruncated(r) {
		return fmt.Errorf("the result has %d bytes, which was too large to be stored: %s", r.Size, r.CutRemedy())
	}
	body, err := unpackedBody(call.Result)
	if err != nil {
		return err
	}
	if f, ok := to.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			body = sanitizeLinesForTerminal(body)
		}
	}
	_, err = io.WriteString(to, body)
	return err
}

// maxUnpackedSize limits the memory for a compressed result.
const maxUnpackedSize = 1 << 30

// unpackedBody returns the body of a result as its Content-Type describes it.
func unpackedBody(r *storage.Result) (string, error) {
	if r.ContentEncoding == "" || r.ContentEncoding == "identity" || len(r.Body) == 0 {
		return string(r.Body), nil
	}
	var body []byte
	unpacked, err := gzip.NewReader(bytes.NewReader(r.Body))
	if err == nil {
		body, err = io.ReadAll(http.MaxBytesReader(nil, unpacked, maxUnpackedSize))
	}
	if err != nil {
		return "", fmt.Errorf("the result has the encoding %q, and cannot be unpacked as gzip (%w); -o json has its bytes in base64", r.ContentEncoding, err)
	}
	return string(body), nil
}

// requestBody returns the start of a body for one line of a table, which escapes its control characters.
func requestBody(r *queue.RequestPreview) string {
	text := strings.TrimSuffix(string(r.Body), "\n")
	switch {
	case !isText(&storage.Result{Body: r.Body, Size: int64(r.Size)}):
		return format.Count(r.Size, "byte") + ", not text; -o json has the start in base64"
	case len(r.Body) < r.Size:
		return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(text, ""), r.Size)
	}
	return text
}

// callDetails describes a call. request may be nil.
func callDetails(call storage.Call, request *queue.RequestPreview) *table {
	t := new(table)
	t.addField("ID", call.ID)
	t.addField("X-Call-Id", call.CallID)
	t.addField("Function", call.Function)
	if request != nil {
		t.addField("Request", request.Method+" "+request.Path)
		t.addField("Request body", requestBody(request))
	}
	t.addField("State", string(call.State))
	t.addField("Progress", describeProgress(call))
	t.addField("Reason", call.Reason)
	label := "Standard error:"
	for line := range strings.Lines(call.Stderr) {
		t.addRow(label, strings.TrimSuffix(line, "\n"))
		label = ""
	}
	attempts := strconv.Itoa(startedAttempts(call))
	if call.MaxAttempts > 0 {
		attempts += fmt.Sprintf(" of at most %d", call.MaxAttempts)
	}
	t.addField("Attempts", attempts)
	t.addField("Retry of", call.Resent)
	t.addField("Accepted", relativeTime(call.Accepted))
	t.addField("Started", relativeTime(call.Started))
	t.addField("Next attempt", relativeTime(call.Next))
	if call.Code != 0 {
		t.addField("Response", fmt.Sprintf("status %d after %s", call.Code, time.Duration(call.AttemptSeconds*float64(time.Second)).Round(time.Millisecond)))
	}
	if callback := call.Callback; callback != nil {
		t.addField("Callback", joinNonEmpty(", ", callback.URL, string(callback.State), callback.Reason))
		if callback.DeadLetter != "" {
			t.addRow("", "send it again with: weir calls retry "+callback.DeadLetter)
		}
		t.addField("Callback cut", callback.Cut)
	}
	if r := call.Result; r != nil {
		cut := ""
		if isTruncated(r) {
			cut = "too large to be stored: " + r.CutRemedy()
		}
		t.addField("Result", joinNonEmpty(", ", r.ContentType, r.ContentEncoding, format.Count(int(r.Size), "byte"), cut))
	}
	return t
}

// describeProgress returns the latest report of a running call with its age, or "".
func describeProgress(call storage.Call) string {
	if call.Progress == nil {
		return ""
	}
	age := time.Duration(call.Progress.AgeSeconds * float64(time.Second))
	return fmt.Sprintf("%s (%s ago)", call.Progress.Text, age.Round(time.Second))
}
