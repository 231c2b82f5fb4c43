package natsfile

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/minio/highwayhash"
	"github.com/nats-io/nats-server/v2/server"
)

// Up to 2.14, the server changed the limits of a stream in two steps: it replaced the stream's description, and then the
// checksum of that. No version opens a stream that a crash has left between them, and weir changes a limit up to once a second.

// CompleteStreamUpdates writes the checksums that such a server has not written before it was killed.
// It leaves a description that is incomplete, which the server then reports.
func CompleteStreamUpdates(dir string) error {
	streams, err := streamsIn(dir)
	if err != nil {
		return err
	}
	for _, stream := range streams {
		description, _ := os.ReadFile(filepath.Join(stream, server.JetStreamMetaFile))
		var info server.FileStreamInfo
		if json.Unmarshal(description, &info) != nil || info.Name != filepath.Base(stream) {
			continue
		}
		key := sha256.Sum256([]byte(info.Name))
		hash, err := highwayhash.New64(key[:])
		if err != nil {
			return err
		}
		hash.Write(description)
		checksum := hex.EncodeToString(hash.Sum(nil))
		path := filepath.Join(stream, server.JetStreamMetaFileSum)
		if stored, _ := os.ReadFile(path); string(stored) == checksum {
			continue
		}
		if err := os.WriteFile(path, []byte(checksum), 0o600); err != nil {
			return fmt.Errorf("complete the interrupted change of a stream: %w", err)
		}
	}
	return nil
}

// MaxMessages returns the limit in the description of a stream. ok is false if it has none, or cannot be read.
func (s Stream) MaxMessages() (limit int64, ok bool) {
	var config server.StreamConfig
	text, err := os.ReadFile(filepath.Join(string(s), server.JetStreamMetaFile))
	if err != nil || json.Unmarshal(text, &config) != nil {
		return 0, false
	}
	return config.MaxMsgs, config.MaxMsgs > 0
}
