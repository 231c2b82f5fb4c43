package main_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/command/dataset"
	"github.com/weir-run/weir/test/support/programtest"
)

// recordServer is a function that answers with its request. It rejects a record that ends in 00, and one
// that ends in 01 at first. A request waits while the test holds gate.
type recordServer struct {
	gate sync.RWMutex
	runs atomic.Int64
	// before is called first, if it is set. It returns the status of the response, or 0 for the usual one.
	before atomic.Pointer[func(r *http.Request, body string) int]
}

func (s *recordServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		return
	}
	body, _ := io.ReadAll(r.Body)
	if before := s.before.Load(); before != nil {
		if status := (*before)(r, string(body)); status != 0 {
			http.Error(w, "about "+string(body), status)
			return
		}
	}
	s.gate.RLock()
	defer s.gate.RUnlock()
	switch text := string(body); {
	case strings.HasSuffix(text, "01") && r.Header.Get("X-Retry") == "0":
		w.WriteHeader(http.StatusInternalServerError)
		return
	case strings.HasSuffix(text, "00"):
		w.WriteHeader(http.StatusBadRequest)
	case text == "binary":
		body = []byte("\xff")
	case text == "request":
		body = fmt.Appendf(nil, "%s %s %s", r.RequestURI, r.Header.Get("X-Tenant"), r.Header.Get("Content-Type"))
	}
	s.runs.Add(1)
	_, _ = w.Write(body)
}

// submitTest has a weir with the function f, and a terminal.
type submitTest struct {
	terminal
	weir   *program
	server *recordServer
}

func newSubmitTest(t *testing.T, env ...string) submitTest {
	server := new(recordServer)
	upstream := httptest.NewServer(server)
	t.Cleanup(upstream.Close)
	stack := fmt.Sprintf("functions:\n  f:\n    url: %s\n    annotations: {weir/retry-min-wait: 10ms, weir/concurrency: \"16\"}\n", upstream.URL)
	p := startAsync(t, stack, append(env, "WEIR_LISTEN="+programtest.FreeAddr(t))...)
	return submitTest{newTerminal(t, p.Dir), p, server}
}

func (s submitTest) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
}

func (s submitTest) output() string {
	text, _ := os.ReadFile(filepath.Join(s.dir, "out"))
	return string(text)
}

// results returns the results in the file out by line, and checks that no line has two.
func (s submitTest) results() map[int]dataset.Result {
	all := map[int]dataset.Result{}
	for line := range strings.Lines(s.output()) {
		var r dataset.Result
		if err := json.Unmarshal([]byte(line), &r); err != nil || all[r.Line].Line != 0 {
			s.t.Fatalf("%q is damaged or repeated: %v", line, err)
		}
		all[r.Line] = r
	}
	return all
}

const submitToFile = "calls submit f in --results out"

//test:slow
func TestDatasetSurvivesKills(t *testing.T) {
	t.Parallel()
	const records = 20_000
	s := newSubmitTest(t)
	var input strings.Builder
	for line := 1; line <= records; line++ {
		fmt.Fprintf(&input, "record %d\n", line)
	}
	s.write("in", input.String())
	// reach waits in steps, each of which has the whole time of a wait.
	reach := func(runs int64) {
		for step := s.server.runs.Load(); step < runs; step += 500 {
			programtest.Eventually(t, "more records run", func() bool { return s.server.runs.Load() >= min(step+500, runs) })
		}
	}

	client := programtest.Start(t, s.command(submitToFile))
	reach(2000)
	client.Kill()
	client = programtest.Start(t, s.command(submitToFile))
	reach(5000)
	s.weir.Signal(syscall.SIGKILL)
	s.weir.Wait()
	s.weir.Launch()
	reach(10_000)
	s.server.gate.Lock()
	s.run(submitToFile, 1, "another weir calls submit writes to out")
	client.Signal(syscall.SIGINT)
	code := client.Wait()
	s.server.gate.Unlock()
	if code != 130 || !strings.Contains(client.Log.String(), "Repeat the command to go on") {
		t.Errorf("after Ctrl-C: exit code %d", code)
	}
	client = programtest.Start(t, s.command(submitToFile))
	reach(records)
	if code := client.Wait(); code != 1 || !strings.Contains(client.Log.String(), "20000 records: 19800 succeeded, 200 did not") {
		t.Errorf("at the end: exit code %d", code)
	}

	results := s.results()
	for line := 1; line <= records; line++ {
		r := results[line]
		if r.Response == nil || *r.Response != fmt.Sprint("record ", line) || (r.State == "succeeded") == (line%100 == 0) || r.ID == "" {
			t.Fatalf("line %d: %+v", line, r)
		}
	}
	// A killed weir runs the calls again whose results it has not stored.
	if runs := s.server.runs.Load(); len(results) != records || runs > records+400 {
		t.Errorf("%d results of %d runs", len(results), runs)
	}
}

//test:slow
func TestSubmitNamesWhatIsCutOrTooLong(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t, "WEIR_ASYNC_MAX_BODY=100Ki", "WEIR_ASYNC_RESULT_SIZE=50", "WEIR_ASYNC_MAX_CALLS=2")
	s.write("in", "\ufeffrequest\r\n\r\n"+strings.Repeat("x", 3<<20)+"\r\na"+strings.Repeat("ä", 50)+"\r\n\x1b[2J\u009b\r\nbinary")
	s.run(submitToFile+" --path a?b=c -H X-Tenant:shop", 1, `line 3 was not queued: .*WEIR_ASYNC_MAX_BODY`, `line 4 has 101 bytes, which is too large to be stored: raise WEIR_ASYNC_RESULT_SIZE`)
	r := s.results()
	if len(r) != 5 || *r[1].Response != "/a?b=c shop text/plain; charset=utf-8" || r[3].State != "rejected" ||
		!r[4].Cut || r[4].Response != nil || *r[5].Response != "\x1b[2J\u009b" || string(r[6].ResponseBase64) != "\xff" {
		t.Errorf("got:\n%s", s.output())
	}
	if strings.ContainsAny(s.output(), "\x1b\u009b") {
		t.Errorf("the output has control characters: %q", s.output())
	}
}

// A client can be killed after weir has accepted a record, and before the journal says so.
func TestRecordThatTheJournalLacksRunsOnce(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.write("in", "a\nb\n")
	s.run(submitToFile, 0)
	journal, err := os.ReadFile(filepath.Join(s.dir, "out.journal"))
	before, _, found := strings.Cut(string(journal), "\na ")
	if !found {
		t.Fatalf("the journal has no accepted record: %q, %v", journal, err)
	}
	s.write("out.journal", before+"\n")
	s.write("out", "")
	s.run(submitToFile, 0)
	if results, runs := len(s.results()), s.server.runs.Load(); results != 2 || runs != 2 {
		t.Errorf("%d results of %d runs", results, runs)
	}
}

func TestSubmitFromAPipe(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.stdin = "one\n"
	s.run("calls submit f", 0, `\A\{"line":1,"id":"[a-z0-9-]+","state":"succeeded","status":200,"attempts":1,"response":"one"\}\n\z`)
	s.run("calls submit f --no-wait", 0, `\A\{"line":1,"id":"[a-z0-9-]+","state":"queued"\}\n\z`)
	s.run("calls submit f -H X-Call-Id:1", 2, "sets this header")
	s.run("calls submit f --path ../other", 2, "--path")
	s.run("calls submit f missing", 1, "missing")
}

//test:slow
func TestSubmitGoesOnOnlyWithTheSameInput(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.write("in", "a\nb\nc\n")
	s.run(submitToFile, 0)
	for input, line := range map[string]string{"a\nB\nc\n": "2", "a\nb\n": "3", "\na\nb\nc\n": "1"} {
		s.write("in", input)
		s.run(submitToFile, 1, "the input has changed at line "+line)
	}
	s.write("in", "a\r\nb\r\nc\r\nd")
	s.run(submitToFile+" --path /other", 1, "begun for f.default, not for f.default/other")
	s.run(submitToFile, 0)
	if results, runs := s.results(), s.server.runs.Load(); len(results) != 4 || runs != 4 {
		t.Errorf("%d results of %d runs, want 4", len(results), runs)
	}
	s.write("precious", "data\n")
	s.run("calls submit f in --results precious", 1, "no results that can be continued")
}

//test:slow
func TestSubmitReportsExpiredResults(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t, "WEIR_ASYNC_RESULT_TIME=1s")
	s.write("in", "a\n")
	s.run(submitToFile+" --no-wait", 0)
	journal, _ := os.ReadFile(filepath.Join(s.dir, "out.journal"))
	fields := strings.Fields(string(journal))
	s.weir.Until("the result expires", func() bool {
		_, code := s.weir.status(fields[len(fields)-1])
		return code == http.StatusNotFound
	})
	s.run(submitToFile, 1, `line 1 has expired \(WEIR_ASYNC_RESULT_TIME\)`)
	if r := s.results()[1]; r.State != "expired" || s.server.runs.Load() != 1 {
		t.Errorf("%+v after %d runs", r, s.server.runs.Load())
	}
	s.write("out", "") // as if nobody had looked
	s.run(submitToFile+" --retry-failed --no-wait", 0)
	s.weir.Until("the record runs again", func() bool { return s.server.runs.Load() == 2 })
}

func TestSubmitWithHeaderLine(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.write("in", "Customers,\nname,email\nAnn,ann@example.com\n")
	s.run(submitToFile+" --header-line 0", 2, "lines count from 1")
	s.run(submitToFile+" --header-line 2 --format json", 2, "is for tables")
	s.run(submitToFile+" --header-line 2 --columns a,b", 2, "without a header")
	s.run(submitToFile+" --header-line 2", 0)
	s.run(submitToFile, 0)
	if runs := s.server.runs.Load(); runs != 1 || !strings.Contains(s.output(), `\"name\":\"Ann\"`) {
		t.Errorf("got %d runs and %s", runs, s.output())
	}
}

func TestSubmitNeverWritesIntoItsInput(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.write("out", "a\n")
	if err := os.Symlink("out", filepath.Join(s.dir, "link")); err != nil {
		t.Fatal(err)
	}
	s.run("calls submit f link --results out", 2, "out is the input")
	input, err := os.OpenFile(filepath.Join(s.dir, "out"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer input.Close()
	cmd := s.command("calls submit f out")
	cmd.Stdout = input
	if code := programtest.Start(t, cmd).Wait(); code != 2 || s.output() != "a\n" {
		t.Errorf("got exit code %d, and the input is %.200q", code, s.output())
	}
}

func TestSubmitWithDialect(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.write("in", "city:size\n\"\xd2\xf3\xeb\xe0:5\n")
	s.run(submitToFile+" --format csv", 1, "line 2 is not UTF-8")
	s.run(submitToFile+" --encoding klingon", 2, "expected a name")
	s.run(submitToFile+" --separator ::", 2, "one ASCII character")
	s.run(submitToFile+" --encoding cp1251 --quotes text", 1, "is for tables")
	s.run(submitToFile+" --encoding cp1251 --quotes text --separator :", 0)
	s.run(submitToFile, 0)
	if got := s.results()[2].Response; s.server.runs.Load() != 1 || *got != `{"city":"\"Тула","size":"5"}` {
		t.Errorf("got %s", s.output())
	}
}
