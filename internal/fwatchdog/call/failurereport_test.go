package call

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
)

func TestLongTraceKeepsItsMessage(t *testing.T) {
	const message, cause = "java.lang.IllegalStateException: bad record\n", "Caused by: java.io.IOException: no file\n"
	frames := func(n int) string { return strings.Repeat("\tat com.example.Importer.read(Importer.java:12)\n", n) }
	logs := strings.Repeat("INFO läuft\n", 9000)
	for name, c := range map[string]struct{ stderr, want string }{
		"short":          {message + frames(20), strings.ReplaceAll(message+frames(20), "\t", " ")},
		"70 frames":      {message + frames(70), message},
		"after a log":    {logs + message + frames(1024), message},
		"its cause":      {message + frames(70) + cause + frames(70), cause},
		"many causes":    {message + strings.Repeat(frames(30)+cause, 40), message},
		"a long message": {"Error: " + strings.Repeat("ä", 3000) + "\n" + frames(70), "Error: ä"},
		"two lines":      {logs + message + "Detail: none\n" + frames(70), message},
		"its last frame": {message + frames(70) + "\tat my.App.main\n", "my.App.main"},
		"colors":         {message + strings.Repeat("\x1b[90m    at read (node:fs:1:1)\x1b[39m\n", 900), message},
		"CRLF":           {strings.ReplaceAll(logs+message+frames(500), "\n", "\r\n"), message},
		"a cut secret":   {"token=" + strings.Repeat("secret", 100) + "\n" + frames(stderrTailSize/len(frames(1))-5), "Importer"},
		"a long secret":  {"token=" + strings.Repeat("secret", stderrTailSize) + "\n" + frames(70), "Importer"},
	} {
		call := &Call{}
		call.report = newFailureReport(&Chain{Mode: ModeFork}, &http.Request{})
		call.report.hasToken = true
		for part := range slices.Chunk([]byte(c.stderr+"the end\n"), 1000) {
			_, _ = call.AsyncStderr().Write(part)
		}
		f, _ := contract.DecodeFailure(call.report.encode(call, http.StatusInternalServerError))
		got := string(f.Stderr)
		if !strings.Contains(got, c.want) || !strings.HasSuffix(got, "the end") || strings.Contains(got, "secret") || len(got) > contract.MaxStderr {
			t.Errorf("%s: got %d bytes: %q", name, len(got), got)
		}
		if again := mask.Output(got, contract.MaxStderr); again != got {
			t.Errorf("%s: the queue would change it to %q", name, again)
		}
	}
}

func TestOrdinaryFailureKeepsItsWholeEnd(t *testing.T) {
	logs := strings.Repeat("log line\n", 300)
	trace := func(n int) string { return "Error: bad\n" + strings.Repeat(" at lib.Some.method(Some.java:1)\n", n) }
	for name, stderr := range map[string]string{
		"a short trace":          logs + trace(8),
		"a trace that just fits": logs + trace(61),
		"an earlier trace":       trace(200) + logs + trace(20),
		"usage":                  logs + "bad flag\n" + strings.Repeat("  usage text line\n", 95),
		"one line":               strings.Repeat("word ", stderrTailSize),
	} {
		stderr += "the end"
		report := newFailureReport(&Chain{Mode: ModeFork}, &http.Request{})
		_, _ = report.stderr.Write([]byte(stderr))
		if got := report.stderrText(); got != stderr[len(stderr)-contract.MaxStderr:] {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
