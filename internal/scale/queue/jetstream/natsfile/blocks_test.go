package natsfile

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
)

func (c recordCheck) encode(seq uint64, body []byte) []byte {
	record := make([]byte, recordHeaderSize)
	binary.LittleEndian.PutUint32(record, uint32(recordHeaderSize+len(body)+checksumSize))
	binary.LittleEndian.PutUint64(record[4:], seq)
	c.hash.Reset()
	c.hash.Write(record[4:20])
	c.hash.Write(body)
	return c.hash.Sum(append(record, body...))
}

// A call's body may be a backup of another store.
func TestRecordInABodyIsNotTakenForOne(t *testing.T) {
	c := newRecordCheck("queue", 1)
	first, last := c.encode(1, []byte("first")), c.encode(3, []byte("last"))
	outer := c.encode(2, c.encode(9, []byte("inner")))
	if got := c.validRecords(slices.Concat(first, outer[:len(outer)-checksumSize]), true); !bytes.Equal(got, first) {
		t.Errorf("with an incomplete end: got %q", got)
	}
	clear(outer[:recordHeaderSize])
	if got := c.validRecords(slices.Concat(first, outer, last), true); !bytes.Equal(got, slices.Concat(first, last)) {
		t.Errorf("with a lost header: got %q", got)
	}
}

func FuzzValidRecords(f *testing.F) {
	c := newRecordCheck("queue", 1)
	first := c.encode(1, []byte("first"))
	f.Add(slices.Concat(first[:9], first, make([]byte, 40), first), true)
	f.Fuzz(func(t *testing.T, rest []byte, mayBeIncomplete bool) {
		valid := c.validRecords(slices.Concat(first, rest), mayBeIncomplete)
		if !bytes.HasPrefix(valid, first) || c.prefixLength(valid) != len(valid) {
			t.Errorf("got %q", valid)
		}
	})
}
