package storage

import (
	"errors"
	"fmt"
	"strconv"
)

// FormatVersion is the version of the stored formats that this weir writes; it reads all earlier ones. A new
// version needs a reader for this one, and a fixture in cmd/weir/testdata/stores.
//
// The Store keeps the version next to each item, and not in it: during a rolling update, another
// instance may reject a message with a line that it does not know.
const FormatVersion = 2

// ErrNewerFormat: the data has a format that this weir does not know. It is not changed or removed, because a newer instance
// may run beside this one, or replace it.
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

// FormatText is FormatVersion as a Store keeps it.
var FormatText = strconv.Itoa(FormatVersion)

// ParseFormat returns 0 without a text. A text that is not a number counts as a newer format.
func ParseFormat(text string) int {
	if text == "" {
		return 0
	}
	if n, err := strconv.Atoi(text); err == nil {
		return n
	}
	return FormatVersion + 1
}

// CheckFormat returns an error if a stream or directory has a newer format.
func CheckFormat(what, format string) error {
	if ParseFormat(format) <= FormatVersion {
		return nil
	}
	return fmt.Errorf("%s has format %.20s, and this weir reads formats up to %d: %w; it is left unchanged, so run that version again or a later one",
		what, format, FormatVersion, ErrNewerFormat)
}
