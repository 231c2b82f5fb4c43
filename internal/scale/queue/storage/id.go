package storage

import (
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

// Nonce is the secret part of an ID: 128 random bits, or, for a call with an Idempotency-Key, 128 bits that are
// calculated from the key and the Store's secret.
type Nonce [16]byte

// ID identifies a call. Seq is its sequence number in the Store. Everybody who knows the ID can read the result
// of the call, so logs and functions get CallID instead.
type ID struct {
	Nonce Nonce
	Seq   uint64
}

var nonceEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// String returns the nonce in base 32, '-', and Seq in base 36: at most 40 characters, valid in a URL path.
func (id ID) String() string { return id.Nonce.String() + "-" + strconv.FormatUint(id.Seq, 36) }

// CallID returns the X-Call-Id of a call whose client has sent none. The ID cannot be calculated from it.
func (id ID) CallID() string {
	return contract.FormatCallID(HashToNonce(append([]byte("call ID\x00"), id.Nonce[:]...)))
}

func (n Nonce) String() string { return nonceEncoding.EncodeToString(n[:]) }

var errInvalidID = errors.New("expected the ID of a call from the Location header of its 202")

// parseNonce parses the result of Nonce.String.
func parseNonce(text string) (n Nonce, err error) {
	if len(text) != nonceEncoding.EncodedLen(len(n)) {
		return n, errInvalidID
	}
	if _, err := nonceEncoding.Decode(n[:], []byte(text)); err != nil {
		return n, errInvalidID
	}
	return n, nil
}

// ParseID parses the result of String, and accepts no other format.
func ParseID(text string) (ID, error) {
	nonce, seq, _ := strings.Cut(text, "-")
	var id ID
	var err error
	id.Nonce, err = parseNonce(nonce)
	if err != nil {
		return ID{}, err
	}
	id.Seq, err = strconv.ParseUint(seq, 36, 64)
	if err != nil || id.Seq == 0 || id.String() != text {
		return ID{}, errInvalidID
	}
	return id, nil
}

// HashToNonce derives a nonce from data, which cannot be calculated from the result.
func HashToNonce(data []byte) (n Nonce) {
	sum := sha256.Sum256(data)
	copy(n[:], sum[:])
	return n
}
