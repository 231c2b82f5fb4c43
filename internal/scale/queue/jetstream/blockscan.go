package jetstream

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/nats-io/nats-server/v2/server/avl"
)

const (
	// tombstoneBit marks a record that says that the message with its sequence number was deleted.
	tombstoneBit = 1 << 62
	// scanBufferSize is more than a header with any subject of weir, and so small that little of a large body is read.
	scanBufferSize = 16 << 10
)

// eachStoredMessage calls visit for the messages with numbers above after in the files of a stream, in no order. The server
// can list subjects only all at once, which takes as much memory as its index. Messages that it has deleted for a limit of
// the stream may be included. subject is valid only during the call.
func eachStoredMessage(dir string, after uint64, visit func(seq uint64, subject []byte)) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	// A tombstone follows its message, so the newest file comes first.
	var deleted avl.SequenceSet
	for _, n := range slices.Backward(blockNumbers(entries)) {
		path := filepath.Join(dir, strconv.Itoa(n)+".blk")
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
			return nil // checkBlockFiles reports damage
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
