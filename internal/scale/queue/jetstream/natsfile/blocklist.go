package natsfile

import (
	"encoding/binary"
	"io"
	"os"
	"slices"
	"time"
)

const (
	// BlockSize is the size of a file of messages, which the server reads and caches as a whole.
	BlockSize = 8 << 20
	// blockScanInterval is the minimum time between two reads of the directory.
	blockScanInterval = time.Second
	// blockScanSize is how much of a file is read to find its first sequence number.
	blockScanSize = 64 << 10
)

// BlockList finds the block of a message, which the server does not tell. It is not safe for concurrent use.
type BlockList struct {
	Stream Stream

	firstSeqs map[int]uint64 // by number of the file
	sorted    []uint64       // the values of firstSeqs
	scanned   time.Time
}

// FirstSeqOfBlock returns the first sequence number of an item's block. It returns false for the last
// block, which is always in memory.
func (l *BlockList) FirstSeqOfBlock(seq uint64) (firstSeq uint64, ok bool) {
	if len(l.sorted) == 0 || seq >= l.sorted[len(l.sorted)-1] {
		l.scan(time.Now())
	}
	i, exact := slices.BinarySearch(l.sorted, seq)
	if !exact {
		i--
	}
	if i < 0 || i >= len(l.sorted)-1 {
		return 0, false
	}
	return l.sorted[i], true
}

// scan updates the list of blocks.
func (l *BlockList) scan(now time.Time) {
	if now.Sub(l.scanned) < blockScanInterval {
		return
	}
	l.scanned = now
	entries, err := os.ReadDir(l.Stream.messageDir())
	if err != nil {
		return
	}
	firstSeqs := make(map[int]uint64, len(entries))
	l.sorted = l.sorted[:0]
	for _, n := range blockNumbers(entries) {
		firstSeq, known := l.firstSeqs[n]
		if !known {
			firstSeq, known = firstSeqInFile(l.Stream.blockPath(n))
		}
		if known {
			firstSeqs[n], l.sorted = firstSeq, append(l.sorted, firstSeq)
		}
	}
	l.firstSeqs = firstSeqs
	slices.Sort(l.sorted)
}

// firstSeqInFile returns the first sequence number in a file.
func firstSeqInFile(path string) (uint64, bool) {
	file, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, blockScanSize))
	for err == nil && len(data) >= recordHeaderSize {
		if seq := binary.LittleEndian.Uint64(data[4:]); seq&seqFlagBits == 0 {
			return seq, seq > 0
		}
		n, _, _ := parseRecord(data)
		if n == 0 {
			break
		}
		data = data[n:]
	}
	return 0, false
}
