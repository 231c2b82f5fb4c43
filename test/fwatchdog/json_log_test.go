package fwatchdog_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// jsonMessages checks that each line of the log is a JSON object, and joins the messages of each stream.
func jsonMessages(t *testing.T, log string) map[string]string {
	t.Helper()
	messages := map[string]string{}
	for line := range strings.Lines(log) {
		var fields struct{ Stream, Msg string }
		if err := json.Unmarshal([]byte(line), &fields); err != nil {
			t.Fatalf("line %.200q: %v", line, err)
		}
		messages[fields.Stream] += fields.Msg
	}
	return messages
}

//test:slow
func TestEachLineIsJSON(t *testing.T) {
	t.Parallel()
	const object = `{"level": "warn", "n":1.50}` + "\n"
	long := `{"long":"` + strings.Repeat("€", 1000)
	file := filepath.Join(t.TempDir(), "lines")
	writeFile(t, file, object+"\"plain\"\ttext\n42\n"+long+"\nlast")
	wrapped := "\"plain\"\ttext42" + long + "last"
	write := `cat "$0"; cat "$0" >&2`
	for mode, streams := range map[string][]string{
		"http": {"stdout", "stderr"}, "streaming": {"stderr"}, "serializing": {"stderr"}, "classic": {"stdout", "stderr"},
	} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			script := write
			if mode == "http" {
				script += "; exec " + child(t, "http")
			}
			w := start(t, "mode="+mode, "fprocess=sh -c '"+script+"' "+file, "log_format=json", "log_buffer_size=100",
				"combine_output=false", "write_debug=true", "debug_headers=true").ready()
			wantStatus(t, w.do("GET", "/x", ""), 200)
			w.Signal(sigterm)
			w.wantExit(0)
			log := w.FinalLog()
			messages := jsonMessages(t, log)
			if !strings.Contains(log, "\n"+object) {
				t.Errorf("the handler's JSON is changed:\n%s", log)
			}
			for _, stream := range streams {
				if !strings.Contains(messages[stream], wrapped) {
					t.Errorf("messages of %s: %q, want %q", stream, messages[stream], wrapped)
				}
			}
		})
	}
}

func TestInvalidSettingsAreLoggedAsJSON(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"log_format=json", "WATCHDOG_LOG_FORMAT=json"} {
		w := start(t, format, "fprocess=cat", "WATCHDOG_MAX_INFLIGHT=many", "WATCHDOG_EXEC_TIMEOUT=soon")
		w.wantExit(1)
		if text := jsonMessages(t, w.FinalLog())[""]; !strings.Contains(text, "many") || !strings.Contains(text, "soon") {
			t.Errorf("messages %q, want both errors", text)
		}
	}
}

// With 2>&1, lines that are longer than one write to the file stay in one piece.
func TestStreamsInOneFileDoNotMix(t *testing.T) {
	t.Parallel()
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	cmd := exec.Command(fwatchdogPath(t))
	cmd.Stdout, cmd.Stderr = file, file
	const lines = `head -c 2000000 /dev/zero | tr "\0" x`
	w := startCommand(t, cmd, "mode=http", "log_format=json", "fprocess=sh -c '"+lines+" & "+lines+" >&2; wait; exit 3'")
	w.wantExit(3)
	log, err := os.ReadFile(file.Name())
	if err != nil {
		t.Fatal(err)
	}
	if messages := jsonMessages(t, string(log)); len(messages["stdout"]) != 2e6 || len(messages["stderr"]) != 2e6 {
		t.Errorf("%d bytes of stdout and %d of stderr, want 2000000 each", len(messages["stdout"]), len(messages["stderr"]))
	}
}
