package embedded

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/renameio/v2"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// FormatFile has storage.FormatVersion. The streams do not have it in their metadata: a server that is killed while it changes
// the settings of a stream cannot read the stream again.
const FormatFile = "weir-format"

// migrateDirectory prepares the directory for the embedded server, unless it has a newer format. Each step can be
// interrupted and repeated.
func migrateDirectory(dir string, queue natsfile.Stream, consumerPrefix string) error {
	path := filepath.Join(dir, FormatFile)
	stored, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	format := strings.TrimSpace(string(stored))
	if err := storage.CheckFormat("the directory", format); err != nil {
		return err
	}
	if err := queue.RemoveConsumers(consumerPrefix); err != nil || format == storage.FormatText {
		return err
	}
	return renameio.WriteFile(path, []byte(storage.FormatText+"\n"), 0o600, renameio.WithTempDir(dir))
}

// syncDirectories makes the names in dir, and those that lead to it, survive a power failure. It ignores errors, because weir may
// not be allowed to read the directories that it has not created.
func syncDirectories(dir string) {
	for dir, _ = filepath.Abs(dir); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		_ = natsfile.SyncPath(dir)
	}
}

// createdStreamsFile lists the streams that were created in the directory.
const createdStreamsFile = "weir-streams"

// MarkCreated records that a stream was created.
func (e *Server) MarkCreated(stream string) error {
	path := filepath.Join(e.cfg.Dir, createdStreamsFile)
	created, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if slices.Contains(strings.Fields(string(created)), stream) {
		return nil
	}
	return os.WriteFile(path, append(created, stream+"\n"...), 0o600)
}

// CheckNewStream returns an error if the server could not read an existing stream, or if the stream
// was created before and is missing. A new stream would hide that calls are lost.
func (e *Server) CheckNewStream(stream string) error {
	path := string(e.Files(stream))
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		file := filepath.Join(e.cfg.Dir, createdStreamsFile)
		created, err := os.ReadFile(file)
		if err == nil && slices.Contains(strings.Fields(string(created)), stream) {
			return fmt.Errorf("%s is missing: restore it from a backup, or delete %s to start with an empty store", path, file)
		}
		return nil
	}
	return fmt.Errorf("%s cannot be read (%s): restore it from a backup, or move it away to start with an empty queue, without the calls in it", path, e.log.text())
}

// Files returns the files of a stream.
func (e *Server) Files(stream string) natsfile.Stream {
	return natsfile.StreamIn(e.cfg.Dir, stream)
}

// Explain adds the server's log and advice to an error of JetStream's API that keeps the store from opening.
func (e *Server) Explain(action string, err error) error {
	return fmt.Errorf("%s in %s cannot be used (%s): %w: restore the directory from a backup, or move it away to start with an empty queue", action, e.cfg.Dir, e.log.text(), err)
}
