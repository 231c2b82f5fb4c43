package natsfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/minio/highwayhash"
)

// When the server starts, it silently deletes an invalid record and everything after it in the
// file, up to 8 MiB of calls. weir therefore checks the files first. Only the end of a file may be
// invalid: a killed server leaves an incomplete record in the last one, and a power failure in any that was not synced yet.
//
// A record of nats-server 2.15: length with a bit for headers, sequence number, time, length of the
// subject; subject, length of the headers (if there are any), headers, data; checksum.

const (
	recordHeaderSize = 4 + 8 + 8 + 2
	checksumSize     = 8
	headersFlag      = 1 << 31
	// seqFlagBits has the bits that mark a deleted item or one without content.
	seqFlagBits = 3 << 62
	// maxRecordSize is more than the size of any record.
	maxRecordSize = 64 << 20
	sectorSize    = 512
)

// CheckBlocks checks all streams of a directory. It returns the incomplete records, which are only
// allowed after a server was killed. It then also syncs the files, in that server's place.
func CheckBlocks(dir string, killed bool) (incomplete []string, err error) {
	streams, err := streamsIn(dir)
	if err != nil {
		return nil, err
	}
	for _, stream := range streams {
		record, err := Stream(stream).checkBlocks(killed)
		if err != nil {
			return nil, fmt.Errorf("%w: the server would delete the calls after this position; restore the directory from a backup, or move the file away to continue without its calls", err)
		}
		if record != "" {
			incomplete = append(incomplete, record)
		}
	}
	return incomplete, nil
}

func (s Stream) checkBlocks(killed bool) (incomplete string, err error) {
	entries, err := os.ReadDir(s.messageDir())
	if os.IsNotExist(err) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	numbers := blockNumbers(entries)
	for i, n := range numbers {
		path := s.blockPath(n)
		data, err := os.ReadFile(path)
		if err == nil && killed {
			err = SyncPath(path)
		}
		if err != nil {
			return "", err
		}
		if bytes.HasPrefix(data, []byte("cmp")) {
			continue // a user has enabled compression
		}
		key := sha256.Sum256(fmt.Appendf(nil, "%s-%d", filepath.Base(string(s)), n))
		valid := validPrefixLength(data, key)
		if valid == len(data) {
			continue
		}
		mayBeIncomplete := killed && (i == len(numbers)-1 || lacksLastSector(data))
		if !mayBeIncomplete || hasRecordAfter(data, valid, key) {
			return "", fmt.Errorf("%s is damaged at byte %d of %d", path, valid, len(data))
		}
		incomplete = fmt.Sprintf("%s: the last %d bytes", path, len(data)-valid)
		// The server's index may count the missing records. Without one, it reads the files.
		if err := os.RemoveAll(filepath.Join(s.messageDir(), "index.db")); err != nil {
			return "", err
		}
	}
	return incomplete, nil
}

// lacksLastSector reports whether a file ends as a power failure leaves it: with a whole sector, or with zeros after one.
func lacksLastSector(data []byte) bool {
	rest := data[len(data)-len(data)%sectorSize:]
	return len(bytes.Trim(rest, "\x00")) == 0
}

func blockNumbers(entries []fs.DirEntry) (numbers []int) {
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), ".blk")
		if n, err := strconv.Atoi(name); ok && err == nil {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// validPrefixLength returns the length of the valid records at the beginning of data.
func validPrefixLength(data []byte, key [32]byte) int {
	hash, err := highwayhash.New64(key[:])
	if err != nil {
		return 0
	}
	var checksum [checksumSize]byte
	length := 0
	for length < len(data) {
		n, body, subject := parseRecord(data[length:])
		if n == 0 {
			break
		}
		hash.Reset()
		hash.Write(data[length+4 : length+20])
		hash.Write(data[length+recordHeaderSize : length+recordHeaderSize+subject])
		hash.Write(data[length+body : length+n-checksumSize])
		if !bytes.Equal(hash.Sum(checksum[:0]), data[length+n-checksumSize:length+n]) {
			break
		}
		length += n
	}
	return length
}

// parseRecord returns the length of the first record, the position after its subject, and the
// length of the subject. All are 0 if the record is invalid.
func parseRecord(data []byte) (n, body, subject int) {
	if len(data) < recordHeaderSize {
		return 0, 0, 0
	}
	length := binary.LittleEndian.Uint32(data)
	n = int(length &^ headersFlag)
	subject = int(binary.LittleEndian.Uint16(data[20:]))
	body = recordHeaderSize + subject
	if length&headersFlag != 0 {
		body += 4
	}
	if n > maxRecordSize || n > len(data) || body > n-checksumSize {
		return 0, 0, 0
	}
	return n, body, subject
}

// hasRecordAfter reports whether valid records follow an invalid one. If so, the file is damaged: a
// killed server leaves nothing after an incomplete record.
func hasRecordAfter(data []byte, start int, key [32]byte) bool {
	n, _, _ := parseRecord(data[start:])
	return n > 0 && start+n < len(data) && validPrefixLength(data[start+n:], key) > 0
}
