package main_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// failingScript prints so much that a streamed response has begun before it fails.
const failingScript = `record=$(cat)
[ -z "$status" ] || printf 'Status: %s\n\n' "$status"
seq 2000
seq 5000 >&2; printf '\033[31mcannot read %s\033[0m\a with token=secret\n' "$record" >&2
[ "$record" != hangs ] || sleep 1000
exit 3`

func startFailingScript(t *testing.T, environment string) submitTest {
	script := t.TempDir() + "/job.sh"
	if err := programtest.WriteFile(script, []byte(failingScript), 0o600); err != nil {
		t.Fatal(err)
	}
	p := startAsync(t, fmt.Sprintf("functions:\n  f:\n    fprocess: sh %s\n    environment: {%s}\n    annotations: {weir/retry-attempts: \"1\"}\n", script, environment), "WEIR_CALLBACK_ALLOW=127.0.0.1")
	return submitTest{terminal: newTerminal(t, p.Dir), weir: p}
}

//test:slow
func TestOwnerSeesWhyEachRecordFailed(t *testing.T) {
	for name, c := range map[string]struct{ environment, reason string }{
		"streaming":      {"", "answered 500: exit status 3"},
		"serializing":    {"mode: serializing", "answered 500: exit status 3"},
		"its own status": {"cgi_response: true, status: 422", "answered 422"},
		"no content":     {"cgi_response: true, status: 204", "answered 500: exit status 3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startFailingScript(t, c.environment)
			s.write("in", "one\ntwo\n")
			s.run(submitToFile, 1, "standard error ends with: .* cannot read")
			for i, record := range []string{"one", "two"} {
				r := s.results()[i+1]
				if !strings.HasSuffix(r.Reason, c.reason) || len(r.Stderr) > contract.MaxStderr || strings.Contains(r.Stderr, "secret") ||
					!strings.Contains(r.Stderr, "5000\ncannot read "+record+" with token=") {
					t.Errorf("got %q and %q", r.Reason, r.Stderr)
				}
				s.run("calls show "+r.ID, 0, "cannot read "+record)
			}
			s.run(submitToFile, 1, "2 of the results are from an earlier run")
		})
	}
}

//test:slow
func TestTimeoutAfterOutputIsNamed(t *testing.T) {
	t.Parallel()
	s := startFailingScript(t, "exec_timeout: 1s")
	s.write("in", "hangs\n")
	s.run(submitToFile, 1, "the function answered 504: exec_timeout")
}

//test:slow
func TestStrangersSeeNoStandardError(t *testing.T) {
	for _, mode := range []string{"streaming", "serializing"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s, callback := startFailingScript(t, "mode: "+mode), make(chan []byte, 1)
			receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				text, _ := httputil.DumpRequest(r, true)
				callback <- text
			}))
			defer receiver.Close()
			id := s.weir.submitAccepted("f", "one", "X-Callback-Url: "+receiver.URL)
			seen := string(<-callback) + s.weir.get("/async-call/"+id).text
			s.weir.WaitLog("Metrics listening on port")
			port := regexp.MustCompile(`Listening on port: (\d+)`).FindStringSubmatch(s.weir.Log.String())[1]
			for _, url := range []string{"http://" + s.weir.Addr + "/function/f", "http://127.0.0.1:" + port} {
				r, _ := http.NewRequestWithContext(t.Context(), "POST", url, strings.NewReader("one"))
				r.Header = http.Header{contract.HeaderAsyncTimeout: {"1h"}, contract.HeaderStderrToken: {"guess"}}
				response, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				var text strings.Builder
				_ = response.Write(&text) // it may be aborted
				seen += text.String()
			}
			for _, word := range regexp.MustCompile(`[\w+/=]{20,}`).FindAllString(seen, -1) {
				decoded, _ := base64.StdEncoding.DecodeString(word)
				seen += string(decoded)
			}
			if !strings.Contains(seen, `"text":"exit status 3"`) || strings.Contains(seen, "cannot read") || strings.Contains(seen, "stderr") {
				t.Errorf("got %s", seen)
			}
		})
	}
}

//test:slow
func TestMistypedCommandIsAVersionThatDoesNotStart(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n  f:\n    fprocess: cat\n")
	p.get("/function/f").check(t, http.StatusOK)
	p.Write("stack.yaml", "functions:\n  f:\n    fprocess: catt\n")
	p.Signal(syscall.SIGHUP)
	p.Until("the status names the cause", func() bool {
		return strings.Contains(p.get("/system/function/f").text, "does not start (its command cannot be run); the old one serves")
	})
}

//test:slow
func TestFailureAfterOutputIsRetriedWithAnyCodes(t *testing.T) {
	t.Parallel()
	script := t.TempDir() + "/job.sh"
	if err := programtest.WriteFile(script, []byte(`seq 50000; [ "$Http_X_Retry" != 0 ]`), 0o600); err != nil {
		t.Fatal(err)
	}
	p := startAsync(t, "functions:\n  f:\n    fprocess: sh "+script+"\n    annotations: {weir/retry-codes: \"429\", weir/retry-min-wait: 10ms}\n")
	id, state := p.submitAccepted("f", ""), ""
	p.Until("the call ends", func() bool {
		state = regexp.MustCompile(`"(succeeded|failed|dead)"`).FindString(p.get("/async-call/" + id).text)
		return state != ""
	})
	if state != `"succeeded"` {
		t.Errorf("the call's state is %s", state)
	}
}
