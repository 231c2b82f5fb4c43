package server

import (
	"errors"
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

func TestAnotherUserCannotReplaceADeletedPasswordFile(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file to another user")
	}
	const owner, stranger = 1001, 1002
	for _, taken := range []string{"password", "."} {
		dir := t.TempDir()
		file := filepath.Join(dir, "password")
		write := func(password, name string, user int) {
			t.Helper()
			if err := errors.Join(os.RemoveAll(file), os.WriteFile(file, []byte(password), 0o600), os.Chown(filepath.Join(dir, name), user, -1)); err != nil {
				t.Fatal(err)
			}
		}
		write("first", "password", owner)
		w := &Server{config: &Config{NatsPasswordFile: file, NatsPassword: "first"}, log: slog.New(slog.DiscardHandler)}
		read := w.natsPassword()
		write("second", "password", owner)
		read()
		write("foreign", taken, stranger)
		if got := read(); got != "second" {
			t.Errorf("another user owns %q: got the password %q", taken, got)
		}
	}
}
