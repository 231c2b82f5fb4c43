package storage

import (
	"errors"
	"fmt"
)

// FormatVersion is the version of the stored formats that this weir writes; it reads all earlier ones. A new
// version needs a reader for this one, and a fixture in cmd/weir/testdata/stores.
//
// The Store keeps the version next to each item, because released versions of weir reject a message with
// a line that they do not know, and still run during a rolling update.
const FormatVersion = 2

// ErrNewerFormat: the data has a format that this weir does not know. It is not changed or removed.
var ErrNewerFormat = errors.New("a newer version of weir has stored it")

// DecodeItem returns the call or callback of an item in any format up to FormatVersion.
func DecodeItem(it Item) (m *Message, err error) {
	switch version := binaryFormatVersion(it.Data); {
	case it.Format > FormatVersion || version > 1:
		return nil, newerFormatError("message", max(it.Format, version))
	case version == 1 && it.Lane == CallbackLane:
		m, err = decodeCallbackV1(it.Data)
	case version == 1:
		m, err = decodeCallV1(it.Data, it.Seq)
	default:
		m, err = Decode(it.Data)
	}
	switch {
	case err != nil:
		return nil, err
	case m.Lane() != it.Lane:
		return nil, fmt.Errorf("a call of %s in the lane %s", m.Function, it.Lane)
	case m.Accepted.Year() < 1970 || m.Accepted.Year() > 9000:
		return nil, fmt.Errorf("invalid acceptance time: year %d", m.Accepted.Year())
	}
	return m, nil
}

// binaryFormatVersion returns the version of binary data, which is its first byte, or 0 for text.
func binaryFormatVersion(data []byte) int {
	if len(data) == 0 || data[0] >= ' ' {
		return 0
	}
	return int(data[0])
}

func newerFormatError(what string, version int) error {
	return fmt.Errorf("%s: version %d: %w", what, version, ErrNewerFormat)
}
