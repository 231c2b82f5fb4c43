package natsfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// When the server starts, it silently deletes an invalid record and everything after it in the file, up to 8 MiB of calls. weir
// therefore checks the files first, and takes only the invalid records out. The server must not run meanwhile.

// recentBlocks is how many blocks of a stream RewriteLastBlocks copies: the one that the server appends to, and those that
// it may have filled since the last sync.
const recentBlocks = 4

// RewriteLastBlocks makes sure that the ends of all streams are on the disk. Linux reports a failed sync once, and then shows the
// unwritten pages as if they were written, until it drops them. No further sync writes them, so only a copy does.
func RewriteLastBlocks(dir string) error {
	return eachStream(dir, func(s Stream, numbers []int) error {
		for _, n := range numbers[max(0, len(numbers)-recentBlocks):] {
			data, err := os.ReadFile(s.blockPath(n))
			if err != nil {
				return err
			}
			if err := s.replaceFile(s.blockPath(n), data); err != nil {
				return err
			}
		}
		return nil
	})
}

// Repair describes a block that had invalid records.
type Repair struct {
	Stream, File string
	// Bytes is the size of the invalid records.
	Bytes int
	// Copy has the block as it was. It is empty if the block only had the incomplete end that a killed server leaves.
	Copy string
}

// RepairBlocks checks all streams of a directory, and keeps their valid records. After a server was killed, it also syncs the
// files in that server's place.
func RepairBlocks(dir string, killed bool) (repairs []Repair, err error) {
	err = eachStream(dir, func(s Stream, numbers []int) error {
		for i, n := range numbers {
			repair, err := s.repairBlock(n, dir, killed, i == len(numbers)-1)
			if err != nil {
				return err
			}
			if repair.Bytes > 0 {
				repairs = append(repairs, repair)
			}
		}
		return nil
	})
	return repairs, err
}

func (s Stream) repairBlock(n int, dir string, killed, isLast bool) (Repair, error) {
	path := s.blockPath(n)
	data, err := os.ReadFile(path)
	if err == nil && killed {
		err = SyncPath(path)
	}
	isCompressed := bytes.HasPrefix(data, []byte("cmp")) // a user has enabled that
	if err != nil || isCompressed {
		return Repair{}, err
	}
	check := newRecordCheck(s.name(), n)
	if check.prefixLength(data) == len(data) {
		return Repair{}, nil
	}
	// A kill leaves an incomplete record in the last block, and a power failure in any that was not synced yet.
	mayBeIncomplete := killed && (isLast || lacksLastSector(data))
	valid := check.validRecords(data, mayBeIncomplete)
	repair := Repair{Stream: s.name(), File: path, Bytes: len(data) - len(valid)}
	// The server's index may count the missing records. Without one, it reads the files.
	if err := os.RemoveAll(filepath.Join(s.messageDir(), "index.db")); err != nil {
		return Repair{}, err
	}
	if mayBeIncomplete && bytes.HasPrefix(data, valid) {
		return repair, nil // the server cuts the end off, which needs no space
	}
	repair.Copy = filepath.Join(dir, fmt.Sprintf("weir-damaged-%s-%d.blk", s.name(), n))
	err = s.replaceFile(repair.Copy, data)
	if err == nil {
		err = s.replaceFile(path, valid)
	}
	if err != nil {
		return Repair{}, fmt.Errorf("%s is damaged, and cannot be repaired: %w; check the disk and its free space", path, err)
	}
	return repair, nil
}

// lacksLastSector reports whether a file ends as a power failure leaves it: with a whole sector, or with zeros after one.
func lacksLastSector(data []byte) bool {
	const sectorSize = 512
	rest := data[len(data)-len(data)%sectorSize:]
	return len(bytes.Trim(rest, "\x00")) == 0
}

// replaceFile returns when the new file and its name are on the disk.
func (s Stream) replaceFile(path string, data []byte) error {
	if err := renameio.WriteFile(path, data, 0o600, renameio.WithTempDir(string(s))); err != nil {
		return err
	}
	return SyncPath(filepath.Dir(path))
}

// eachStream calls do with the numbers of each stream's blocks, in their order.
func eachStream(dir string, do func(s Stream, numbers []int) error) error {
	streams, err := streamsIn(dir)
	if err != nil {
		return err
	}
	for _, stream := range streams {
		entries, err := os.ReadDir(Stream(stream).messageDir())
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := do(Stream(stream), blockNumbers(entries)); err != nil {
			return err
		}
	}
	return nil
}
