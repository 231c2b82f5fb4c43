package jetstream

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestNewerDirectoryIsLeftUnchanged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, Config{Dir: dir})
	put(t, s, lane, "x")
	s.Close()
	files := func() map[string]string {
		all := map[string]string{}
		if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			data, _ := os.ReadFile(path)
			all[path] = string(data)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		return all
	}
	path := filepath.Join(dir, embedded.FormatFile)
	if got := files()[path]; got != storage.FormatText+"\n" {
		t.Errorf("%s has %q", embedded.FormatFile, got)
	}
	for _, format := range []string{"99\n", "3.1"} {
		if err := os.WriteFile(path, []byte(format), 0o600); err != nil {
			t.Fatal(err)
		}
		before := files()
		if _, err := Open(t.Context(), Config{Dir: dir}); !errors.Is(err, storage.ErrNewerFormat) {
			t.Errorf("format %q: got %v, want ErrNewer", format, err)
		}
		if !maps.Equal(files(), before) {
			t.Errorf("format %q: the directory has changed", format)
		}
	}
}

func TestNewerStreamsAreLeftUnchanged(t *testing.T) {
	t.Parallel()
	cfg := Config{URL: startNATS(t, "").URL}
	s := openAt(t, cfg)
	cfg.LetterBytes, cfg.MaxBytes = 1<<20, 1<<20
	for _, stream := range []jetstream.Stream{s.calls.queue, s.outcomes.records, s.deadLetters.letters, s.meta} {
		config := stream.CachedInfo().Config
		if config.Metadata[formatMetadataKey] != storage.FormatText {
			t.Errorf("%s has the metadata %v", config.Name, config.Metadata)
		}
		for _, format := range []string{"99", storage.FormatText} {
			config.Metadata[formatMetadataKey] = format
			if _, err := s.js.UpdateStream(t.Context(), config); err != nil {
				t.Fatal(err)
			}
			if format == storage.FormatText {
				break
			}
			if _, err := Open(t.Context(), cfg); !errors.Is(err, storage.ErrNewerFormat) || !strings.Contains(err.Error(), config.Name) {
				t.Errorf("%s: got %v, want ErrNewer", config.Name, err)
			}
		}
	}
	if config := queueInfo(t, s).Config; config.MaxBytes == cfg.MaxBytes {
		t.Error("the settings of the queue have changed")
	}
}

func TestItemHasItsFormat(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	for text, want := range map[string]int{"": 0, "99": 99} {
		msg := nats.NewMsg(s.subject(lane))
		if text != "" {
			msg.Header.Set(formatHeader, text)
		}
		stored, err := s.publish(t.Context(), msg)
		if err != nil {
			t.Fatal(err)
		}
		it, err := s.Get(t.Context(), stored.Sequence)
		if d := fetch(t, s, lane, 1)[0]; err != nil || it.Format != want || d.Item().Format != want {
			t.Errorf("header %q: Get has format %d (%v), Fetch %d", text, it.Format, err, d.Item().Format)
		}
	}
}

func TestStreamOfAnotherProgramIsLeftUnchanged(t *testing.T) {
	t.Parallel()
	s := openAt(t, Config{URL: startNATS(t, "").URL})
	if _, err := s.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "shop-queue", Subjects: []string{"orders"}, Retention: jetstream.WorkQueuePolicy}); err != nil {
		t.Fatal(err)
	}
	_, err := Open(t.Context(), Config{URL: s.cfg.URL, Name: "shop"})
	if err == nil || !strings.Contains(err.Error(), "WEIR_NATS_PREFIX") || strings.Contains(err.Error(), "delete") {
		t.Errorf("got %v, want the advice to use another prefix", err)
	}
	if _, err := s.js.Publish(t.Context(), "orders", nil); err != nil {
		t.Error(err)
	}
}
