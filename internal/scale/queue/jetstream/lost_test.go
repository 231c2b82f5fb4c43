package jetstream

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestLostStreamsAreCreatedAgain(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "")
	s, log := openLogged(t, Config{URL: server.URL})
	secret, err := s.Secret(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	put(t, s, lane, "old")
	running := fetch(t, s, lane, 1)
	server.Kill()
	if err := os.RemoveAll(filepath.Join(server.Dir, "jetstream")); err != nil {
		t.Fatal(err)
	}
	server.Start()
	waitFor(t, "a new item is stored", func() bool {
		_, _, err := s.Put(t.Context(), lane, []byte("new"), "key")
		return err == nil
	})
	for _, name := range []string{"queue", "records", "dead-letters", "meta"} {
		waitFor(t, "the report about "+name, func() bool { return strings.Contains(log.String(), "stream=weir-"+name+" lost=") })
	}
	if err := s.Save(t.Context(), newID(1), []byte("x"), time.Hour); err != nil {
		t.Error(err)
	}
	ack(t, running...) // must not remove the new item
	if got := fetch(t, s, lane, 2); len(got) != 1 || string(got[0].Item().Data) != "new" {
		t.Errorf("got %d items, want the new one", len(got))
	}
	waitFor(t, "the secret is stored again", func() bool {
		_, err := s.meta.GetLastMsgForSubject(t.Context(), "weir.m.secret")
		return err == nil
	})
	server.Kill()
	server.Start()
	s = openAt(t, Config{URL: server.URL})
	if got := backlog(t, s, lane).Items; got != 1 {
		t.Errorf("after a restart: got %d items, want 1", got)
	}
	if got, err := s.Secret(t.Context()); err != nil || got != secret {
		t.Errorf("a new instance has another secret, or an error: %v", err)
	}
}

//test:slow
func TestStreamLostBeforeStartIsReported(t *testing.T) {
	t.Parallel()
	cfg := Config{URL: startNATS(t, "").URL}
	s, log := openLogged(t, cfg)
	if strings.Contains(log.String(), "lost=") {
		t.Error("new streams are reported as lost")
	}
	old := put(t, s, lane, "old")
	s.stop()
	s.running.Wait()
	if err := s.js.DeleteStream(t.Context(), s.queueName()); err != nil {
		t.Fatal(err)
	}
	s, log = openLogged(t, cfg)
	if !strings.Contains(log.String(), "stream=weir-queue lost=") {
		t.Error("the loss is not reported")
	}
	if seq := put(t, s, lane, "new"); seq <= old {
		t.Errorf("got number %d, want more than %d", seq, old)
	}
	ack(t, fetch(t, s, lane, 1)[0])
	checkBacklog(t, s, storage.Backlog{})
}

//test:slow
func TestStreamDeletedInClusterIsCreatedAgain(t *testing.T) {
	t.Parallel()
	url, _ := startCluster(t)
	s := openAt(t, Config{URL: url, Replicas: 3})
	other := openAt(t, Config{URL: url, Replicas: 3})
	old := put(t, s, lane, "old")
	fetch(t, other, lane, 1)
	if err := s.js.DeleteStream(t.Context(), s.queueName()); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "a new item is stored with a new number", func() bool {
		seq, _, err := s.Put(t.Context(), lane, []byte("new"), "key")
		return err == nil && seq > old
	})
	waitFor(t, "the other instance gets it", func() bool {
		got, _ := other.Fetch(t.Context(), lane, 2, time.Second)
		return len(got) == 1 && string(got[0].Item().Data) == "new"
	})
}
