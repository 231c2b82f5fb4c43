package server

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyACompletePasswordApplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, applied := filepath.Join(t.TempDir(), "password"), make(chan string, 10)
		p := &rotatingPassword{file: file, log: slog.New(slog.DiscardHandler), last: "old"}
		go p.watch(t.Context(), func(password string) { applied <- password })
		time.Sleep(5 * passwordPollInterval / 2) // without a file
		for _, text := range []string{"n", "", "", " \n", " \n", "ne", "new\n", "new\n", "new", ""} {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(passwordPollInterval)
		}
		if n := len(applied); n != 1 || <-applied != "new" {
			t.Errorf("got %d passwords, want only the new one", n)
		}
	})
}
