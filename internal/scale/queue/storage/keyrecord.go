package storage

// EncodeKeyRecord returns the record of an Idempotency-Key: one byte for the version, and Message.Fingerprint, which may be empty.
// Versions that know no fingerprint only check that the record exists.
func EncodeKeyRecord(fingerprint string) []byte {
	return append([]byte{RecordVersion}, fingerprint...)
}

// DecodeKeyRecord returns the fingerprint in the record of an Idempotency-Key, or "" if it has none.
func DecodeKeyRecord(data []byte) (fingerprint string) {
	if len(data) == 0 || data[0] != RecordVersion {
		return ""
	}
	return string(data[1:])
}
