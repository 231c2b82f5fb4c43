package natsfile

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/minio/highwayhash"
)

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
)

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

// recordCheck checks the records of one block.
type recordCheck struct{ hash hash.Hash64 }

func newRecordCheck(stream string, block int) recordCheck {
	key := sha256.Sum256(fmt.Appendf(nil, "%s-%d", stream, block))
	h, _ := highwayhash.New64(key[:]) // the key has the right size
	return recordCheck{hash: h}
}

// length returns the length of the first record, or 0 if it is invalid.
func (c recordCheck) length(data []byte) int {
	n, body, subject := parseRecord(data)
	if n == 0 {
		return 0
	}
	c.hash.Reset()
	c.hash.Write(data[4:20])
	c.hash.Write(data[recordHeaderSize : recordHeaderSize+subject])
	c.hash.Write(data[body : n-checksumSize])
	if c.hash.Sum64() != binary.LittleEndian.Uint64(data[n-checksumSize:]) {
		return 0
	}
	return n
}

// prefixLength returns the length of the valid records at the beginning of data.
func (c recordCheck) prefixLength(data []byte) (length int) {
	for n := c.length(data); n > 0; n = c.length(data[length:]) {
		length += n
	}
	return length
}

// suffix returns the valid records at the end of data. A search from the front could take a part of a call's body for a record.
func (c recordCheck) suffix(data []byte) []byte {
	start := len(data)
	for at := start - 1; at >= 0; at-- {
		if n, _, _ := parseRecord(data[at:]); at+n == start && c.length(data[at:]) > 0 {
			start = at
		}
	}
	return data[start:]
}

// validRecords returns the records of a block without the invalid ones. Where their lengths are lost too, it goes on with the suffix.
func (c recordCheck) validRecords(data []byte, mayBeIncomplete bool) (valid []byte) {
	for {
		n := c.prefixLength(data)
		valid = append(valid, data[:n]...)
		data = data[n:]
		invalid, _, _ := parseRecord(data)
		if invalid == 0 || c.length(data[invalid:]) == 0 {
			break
		}
		data = data[invalid:]
	}
	if mayBeIncomplete && isCut(data) { // what follows its header is its body
		return valid
	}
	return append(valid, c.suffix(data)...)
}

// isCut reports whether data is the beginning of a longer record.
func isCut(data []byte) bool {
	if len(data) < recordHeaderSize {
		return true
	}
	n := int(binary.LittleEndian.Uint32(data) &^ headersFlag)
	return len(data) < n && n <= maxRecordSize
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
