package jetstream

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

// The server changes the limits of a stream in two steps: it replaces the stream's description, and then the checksum of that.
// After a crash between them, it would never open the stream again. The indexKeeper changes a limit up to once a second.

// completeStreamUpdates writes the checksums that a server has not written before it was killed, or before its disk was full.
// It leaves a description that is incomplete, which the server then reports.
func completeStreamUpdates(dir string) error {
	streams, err := filepath.Glob(filepath.Join(dir, "jetstream", "$G", "streams", "*"))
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
