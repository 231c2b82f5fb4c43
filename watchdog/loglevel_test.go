package watchdog

import (
	"bytes"
	"encoding/json"
	"net/http/httptest"
	"testing"

	"github.com/weir-run/weir/internal/fwatchdog/call"
)

func TestLevelsInJSON(t *testing.T) {
	var out bytes.Buffer
	l := newLogger(&out, "json")
	expect := func(want string) {
		t.Helper()
		var line struct{ Level string }
		if err := json.Unmarshal(out.Bytes(), &line); err != nil || line.Level != want {
			t.Errorf("%s: %v, want the level %s", &out, err, want)
		}
		out.Reset()
	}
	l.printf("error: the text does not decide")
	expect("INFO")
	l.logFailure("command not found")
	expect("ERROR")
	for status, want := range map[int]string{200: "INFO", 404: "INFO", 429: "WARN", 503: "WARN", 500: "ERROR", 502: "ERROR", 504: "ERROR"} {
		l.logAccess(&call.Call{Request: httptest.NewRequest("GET", "/", nil), Status: status}, false, false)
		expect(want)
	}
}
