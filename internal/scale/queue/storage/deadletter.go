package storage

import (
	"bytes"
	"errors"
)

// EncodeDeadLetter returns a dead letter as a Store keeps it: the record of the call in one line of JSON, and the message.
func EncodeDeadLetter(rec *Record, message []byte) []byte {
	return append(append(rec.Encode(), '\n'), message...)
}

// SplitDeadLetter returns the parts of a dead letter in any format up to FormatVersion.
func SplitDeadLetter(data []byte) (_ *Record, encodedMessage []byte, _ error) {
	head, message, ok := bytes.Cut(data, []byte{'\n'})
	if version := binaryFormatVersion(data); version > 1 {
		return nil, nil, newerFormatError("dead letter", version)
	} else if version == 1 {
		head, message, ok = splitDeadLetterV1(data)
	}
	if !ok {
		return nil, nil, errors.New("dead letter: the data is incomplete")
	}
	rec, err := DecodeRecord(head)
	return rec, message, err
}
