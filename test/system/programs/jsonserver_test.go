package programs_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// json-server keeps its data in memory, and rewrites one file after it has responded. So a second copy loses
// writes, and so does a SIGTERM right after a response.
func TestJSONServerLosesNoWrite(t *testing.T) {
	prepare := func(t *testing.T) (command, file string) {
		program, err := filepath.Abs("node_modules/.bin/json-server")
		file = filepath.Join(t.TempDir(), "db.json")
		if err != nil || os.WriteFile(file, []byte(`{"notes": []}`), 0o600) != nil {
			t.Fatal("cannot prepare the database", err)
		}
		return program + " --quiet --host 127.0.0.1 " + file + " --port ", file
	}
	t.Run("weir run", func(t *testing.T) {
		command, file := prepare(t)
		w := launchWeirRun(t, append([]string{"--idle", "1s", "--"}, strings.Fields(command+"$PORT")...)...)
		writeThroughSleeps(t, w.Program, w.URL, "scaled to zero", file)
		if n := strings.Count(w.Log.String(), "--max-replicas"); n > 1 {
			t.Errorf("the advice on more copies is printed %d times", n)
		}
	})
	t.Run("fwatchdog", func(t *testing.T) {
		command, file := prepare(t)
		port := fmt.Sprint(programtest.FreePort(t))
		w := programtest.StartWatchdog(t, "mode=http", "fprocess="+command+port, "upstream_url=http://127.0.0.1:"+port,
			"handler_idle_timeout=1s", "healthcheck_interval=0").Ready()
		writeThroughSleeps(t, w.Program, w.URL, "stopping the handler", file)
	})
}

// writeThroughSleeps lets all clients write whenever the log says that the server is being stopped, and then
// looks for their notes in the file.
func writeThroughSleeps(t *testing.T, p *programtest.Program, url, stopping, file string) {
	const clients, sleeps = 200, 20
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: programtest.WaitTimeout}
	for round := range sleeps + 1 {
		var writing sync.WaitGroup
		stops := strings.Count(p.Log.String(), stopping)
		for i := range clients {
			writing.Go(func() {
				resp, err := client.Post(url+"/notes", "application/json", strings.NewReader(fmt.Sprintf(`{"id": %d}`, 1+round*clients+i)))
				if err != nil {
					t.Error(err)
					return
				}
				defer resp.Body.Close()
				if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusCreated {
					t.Errorf("got %s %s", resp.Status, body)
				}
			})
		}
		if writing.Wait(); t.Failed() {
			return
		}
		programtest.Eventually(t, "the server is being stopped", func() bool { return strings.Count(p.Log.String(), stopping) > stops })
	}
	p.FinalLog()
	var db struct{ Notes []struct{ ID int } }
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &db) != nil {
		t.Fatalf("the file is unreadable: %v", err)
	}
	found := map[int]bool{}
	for _, note := range db.Notes {
		found[note.ID] = true
	}
	if want := clients * (sleeps + 1); len(found) != want {
		t.Errorf("%d writes were acknowledged, and %d are in the file", want, len(found))
	}
}
