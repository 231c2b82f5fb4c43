package main_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	weirfunction "github.com/weir-run/weir/internal/base/function"
)

//test:slow
func TestLastOutputIsTheProgramsOwnInEveryLogFormat(t *testing.T) {
	t.Parallel()
	const dated = "2027/01/02 03:04:05 no database" // looks like a line of fwatchdog
	formats := map[string]string{"prefixed": "prefix_logs: true", "plain": "prefix_logs: false", "json": "log_format: json"}
	stack := "functions:\n"
	for name, setting := range formats {
		stack += stackEntry(name, "sh fails.sh", []string{setting}, scaledToZero)
	}
	p := newLocal(t, stack)
	p.Write("fails.sh", "echo '"+dated+"' >&2; seq 5000; exit 1")
	p.Launch().Ready()
	for name := range formats {
		p.get("/wake-function/" + name)
	}
	for name := range formats {
		var status struct {
			Health struct{ Output weirfunction.Output }
		}
		p.Until(name+" has output", func() bool {
			return json.Unmarshal([]byte(p.get("/system/function/"+name).text), &status) == nil && len(status.Health.Output) > 0
		})
		got := status.Health.Output
		stdout := got[0].Text
		if !strings.HasPrefix(stdout, "[...]\n4") || !strings.HasSuffix(stdout, "\n5000") {
			t.Errorf("%s: stdout is %q", name, stdout)
		}
		if want := (weirfunction.Output{{Source: "Standard error", Text: dated}}); !reflect.DeepEqual(got[1:], want) {
			t.Errorf("%s: got %q after stdout, want %q", name, got[1:], want)
		}
	}
	p.WaitLog("plain-1 | " + dated + "\n")
	if logs := p.get("/system/logs?name=plain").text; !strings.Contains(logs, "5000") || strings.Contains(logs, `\u001f`) {
		t.Errorf("the log lacks the output, or has fwatchdog's marks: %.500s", logs)
	}
}

//test:slow
func TestMissingProgramIsNoNewVersion(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions: {f: {fprocess: ./missing}}\n")
	p.Until("the function is in trouble", func() bool { return strings.Contains(p.get("/system/function/f").text, `"trouble":"Cannot start"`) })
	if p.showsFailedVersion("f") {
		t.Errorf("the first version is called new: %s", p.get("/system/function/f").text)
	}
}
