package natsfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"

	"github.com/nats-io/nats-server/v2/server/avl"
)

const (
	// tombstoneBit marks a record that says that the message with its sequence number was deleted.
	tombstoneBit = 1 << 62
	// scanBufferSize is more than a header with any subject of weir, and so small that little of a large body is read.
	scanBufferSize = 16 << 10
)

// EachMessage calls visit for the messages with numbers above after in the files of a stream, in no order. The server
// can list subjects only all at once, which takes as much memory as its index. Messages that it has deleted for a limit of
// the stream may be included. subject is valid only during the call.
func (s Stream) EachMessage(after uint64, visit func(seq uint64, subject []byte)) error {
	entries, err := os.ReadDir(s.messageDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	// A tombstone follows its message, so the newest file comes first.
	var deleted avl.SequenceSet
	for _, n := range slices.Backward(blockNumbers(entries)) {
		path := s.blockPath(n)
		err := eachHeader(path, func(seq uint64, _ []byte) {
			if seq&tombstoneBit != 0 {
				deleted.Insert(seq &^ tombstoneBit)
			}
		})
		if err != nil {
			return err
		}
		isLast := false
		err = eachHeader(path, func(seq uint64, subject []byte) {
			switch {
			case seq == 0, seq&seqFlagBits != 0:
			case seq <= after:
				isLast = true
			case !deleted.Exists(seq):
				visit(seq, subject)
			}
		})
		if err != nil || isLast {
			return err
		}
	}
	return nil
}

// eachHeader calls visit for each record of a file; see blocks.go. The server may be writing the file, or may have removed it.
func eachHeader(path string, visit func(seq uint64, subject []byte)) error {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer file.Close()
	in := bufio.NewReaderSize(file, scanBufferSize)
	for {
		header, err := in.Peek(recordHeaderSize)
		if err == nil {
			header, err = in.Peek(min(scanBufferSize, recordHeaderSize+int(binary.LittleEndian.Uint16(header[20:]))))
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		length := int(binary.LittleEndian.Uint32(header) &^ headersFlag)
		if length < len(header) || length > maxRecordSize {
			return nil // RepairBlocks deals with damage
		}
		visit(binary.LittleEndian.Uint64(header[4:]), header[recordHeaderSize:])
		if length <= in.Buffered() {
			_, _ = in.Discard(length) // it is in the buffer
			continue
		}
		if _, err := file.Seek(int64(length-in.Buffered()), io.SeekCurrent); err != nil {
			return err
		}
		in.Reset(file)
	}
}

// EstimateSubjects returns about how many different subjects the messages of a stream have. The files do not say that a record
// was replaced, and a set of the subjects would be as large as the index. So each subject sets one bit, and their number follows
// from the bits that stay clear (linear counting). For a million subjects, the error is below 0.1 %.
func (s Stream) EstimateSubjects() (int64, error) {
	if _, err := os.Stat(s.messageDir()); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	const bits = 1 << 23
	seen := make([]byte, bits/8)
	unset := bits
	err := s.EachMessage(0, func(_ uint64, subject []byte) {
		bit := crc32.ChecksumIEEE(subject) % bits
		if mask := byte(1) << (bit % 8); seen[bit/8]&mask == 0 {
			seen[bit/8] |= mask
			unset--
		}
	})
	return int64(-bits * math.Log(float64(max(1, unset))/bits)), err
}
