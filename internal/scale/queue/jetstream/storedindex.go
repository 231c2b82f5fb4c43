package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"github.com/nats-io/nats-server/v2/server"
)

// checkMemory returns an error if the index of the directory does not fit into the memory. The server builds all of it when it
// starts, so weir would be killed after each restart.
func (e *embeddedServer) checkMemory() error {
	records, err := estimateSubjects(e.messageDir(e.cfg.recordsName()))
	if err != nil {
		return err
	}
	use := indexUse{records: min(records, e.storedMaxRecords())}
	if err := eachStoredMessage(e.messageDir(e.cfg.lettersName()), 0, func(uint64, []byte) { use.letters++ }); err != nil {
		return err
	}
	limit := e.cfg.MemoryLimit()
	if use.canOpen(limit) {
		return nil
	}
	const step = 64 << 20
	needed := (limitFor(use.bytes()) + step - 1) / step * step
	return fmt.Errorf("its %d dead letters and about %d results need a memory limit of %d MiB, and weir has %d MiB; nothing was deleted: %s",
		use.letters, use.records, needed>>20, limit>>20, e.cfg.MemoryRemedy)
}

// storedMaxRecords returns the limit that the records had when the directory was last used. The files still have some that
// were deleted for it.
func (e *embeddedServer) storedMaxRecords() int64 {
	var config server.StreamConfig
	text, err := os.ReadFile(filepath.Join(e.streamDir(e.cfg.recordsName()), server.JetStreamMetaFile))
	if err != nil || json.Unmarshal(text, &config) != nil || config.MaxMsgs <= 0 { // the server reports a damaged file
		return e.cfg.MaxRecords
	}
	return config.MaxMsgs
}

// estimateSubjects returns about how many different subjects the messages of a stream have. The files do not say that a record
// was replaced, and a set of the subjects would be as large as the index. So each subject sets one bit, and their number follows
// from the bits that stay clear (linear counting). For a million subjects, the error is below 0.1 %.
func estimateSubjects(dir string) (int64, error) {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	const bits = 1 << 23
	seen := make([]byte, bits/8)
	unset := bits
	err := eachStoredMessage(dir, 0, func(_ uint64, subject []byte) {
		bit := crc32.ChecksumIEEE(subject) % bits
		if mask := byte(1) << (bit % 8); seen[bit/8]&mask == 0 {
			seen[bit/8] |= mask
			unset--
		}
	})
	return int64(-bits * math.Log(float64(max(1, unset))/bits)), err
}
