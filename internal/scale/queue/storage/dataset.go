package storage

import "strings"

// HeaderDataset marks a call of weir calls submit. The handler does not get it. Such a call differs in three ways:
//
//   - It does not expire while other calls of its function run, because a dataset may take a week.
//   - The handler gets a special Idempotency-Key, the record key. With an ordinary key, a handler that forwards its
//     headers to several calls would unknowingly merge them into one; the queue prevents that for a record key.
//     Other services can use the key as usual.
//   - The beginning of a failed attempt's response is stored, so that the command can show it.
const HeaderDataset = "X-Weir-Dataset"

// laterStage is the value of HeaderDataset for the callbacks and calls that follow from such a call. It affects their expiry,
// and leaves the body out of their Fingerprint.
const laterStage = "stage"

const (
	// HeaderIdempotencyKey has the record key of a call of a dataset.
	HeaderIdempotencyKey = "Idempotency-Key"
	recordKeyPrefix      = "weir-record-"
)

// IsOfDataset reports whether the call is in the first stage of a dataset.
func (m *Message) IsOfDataset() bool {
	values := m.Header[HeaderDataset]
	return len(values) > 0 && values[0] != laterStage
}

// IsOfLaterStage reports whether the call or callback is marked as following from another call.
func (m *Message) IsOfLaterStage() bool { return m.Header.Get(HeaderDataset) == laterStage }

// IsInDatasetPipeline reports whether the call or callback belongs to any stage of a dataset.
func (m *Message) IsInDatasetPipeline() bool {
	return len(m.Header[HeaderDataset]) > 0 || IsRecordKey(m.Header.Get(HeaderIdempotencyKey))
}

// IsRecordKey reports whether an Idempotency-Key is one that weir has given to a handler.
func IsRecordKey(key string) bool {
	rest, ok := strings.CutPrefix(key, recordKeyPrefix)
	_, err := parseNonce(rest)
	return ok && err == nil
}

// SetRecordKey replaces the Idempotency-Key by a record key that is derived from a text.
func (m *Message) SetRecordKey(from string) {
	m.Header.Set(HeaderIdempotencyKey, recordKeyPrefix+HashToNonce([]byte(from)).String())
}
