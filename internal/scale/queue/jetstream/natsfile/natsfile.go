// Package natsfile reads and repairs the files of the embedded nats-server. Their format is private to the server, so any
// version may change it, and this package knows only those in KnownVersions.
//
// Each file works around a defect or a gap of the server, which its first comment describes.
package natsfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// KnownVersions has the versions of nats-server whose files this package has been checked against. A test fails if go.mod has
// another one. Before you add it, read the changes of the server's filestore.go, run the slow tests of package jetstream, and
// remove the workarounds that it makes unnecessary. The block cache and the costs in package embedded depend on the version too.
var KnownVersions = []string{"v2.15.4"}

// Stream is the directory of a stream.
type Stream string

// StreamIn returns a stream in the directory of a server. It need not exist.
func StreamIn(dir, name string) Stream {
	return Stream(filepath.Join(dir, "jetstream", "$G", "streams", name))
}

func streamsIn(dir string) ([]string, error) { return filepath.Glob(string(StreamIn(dir, "*"))) }

func (s Stream) name() string { return filepath.Base(string(s)) }

func (s Stream) messageDir() string { return filepath.Join(string(s), "msgs") }

func (s Stream) blockPath(number int) string {
	return filepath.Join(s.messageDir(), strconv.Itoa(number)+".blk")
}

// RemoveConsumers deletes the consumers whose names have a prefix. The server must not run. Their items are delivered again.
func (s Stream) RemoveConsumers(prefix string) error {
	dir := filepath.Join(string(s), "obs")
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}
