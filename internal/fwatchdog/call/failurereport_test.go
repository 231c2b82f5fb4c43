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
		"short":           {message + frames(20), strings.ReplaceAll(message+frames(20), "\t", " ")},
		"70 frames":       {message + frames(70), message},
		"9,000 frames":    {message + frames(9000), message},
		"after a log":     {logs + message + frames(1024), message},
		"its cause":       {message + frames(70) + cause + frames(70), cause},
		"another runtime": {"panic: token=secret\n" + strings.Repeat("main.read()\n\tmain.go:12\n", 200), "panic: token="},
		"one line":        {"first " + strings.Repeat("ä", 90000), "first ä"},
		"a cut secret":    {logs + "token=" + strings.Repeat("secret", 100) + "\n" + frames(1360), "INFO"},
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
