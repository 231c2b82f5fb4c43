package storage

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
)

// EncodeCallV1 returns a call in format 1, for a store that is shared with instances of that version: they
// would move a call in a later format to the dead letters. They leave callbacks that they cannot read in the
// queue, so those need no writer.
func EncodeCallV1(call *Message) []byte {
	m := *call
	m.CallID = cmp.Or(m.CallID, ID{Nonce: m.Nonce}.CallID())
	var head []byte
	addNumber := func(n int) { head = binary.AppendUvarint(head, uint64(n)) }
	addText := func(text string) {
		addNumber(len(text))
		head = append(head, text...)
	}
	for _, text := range m.stringFieldsV1() {
		addText(*text)
	}
	head = binary.AppendVarint(head, m.Accepted.Unix())
	addNumber(m.Accepted.Nanosecond())
	head = append(head, m.Nonce[:]...)
	var flags byte
	if m.Keyed {
		flags = flagIdempotencyKeyV1
	}
	if m.Resent == (ID{}) {
		head = append(head, flags)
	} else {
		head = append(append(head, flags|flagResentV1), m.Resent.Nonce[:]...)
		head = binary.AppendUvarint(head, m.Resent.Seq)
	}
	addNumber(len(m.Header))
	for _, name := range slices.Sorted(maps.Keys(m.Header)) {
		addText(name)
		addNumber(len(m.Header[name]))
		for _, value := range m.Header[name] {
			addText(value)
		}
	}
	sizes := binary.AppendUvarint(binary.AppendUvarint([]byte{1}, uint64(len(head))), uint64(len(m.Body)))
	return slices.Concat(sizes, head, m.Body)
}
