package queue

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/textproto"
	"regexp"
	"strings"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// An Idempotency-Key stands for one request. A call with a key has a fingerprint of its request, and a later request with
// that key is a repeat only if it has the same one.
//
// The fingerprint is in the key's own record, which is small and lasts for Config.Window. That record is written after the call,
// and not at all for a dataset, so the call has the fingerprint too.

// ErrKeyReused means that an Idempotency-Key belongs to a call with another request.
var ErrKeyReused = errors.New("the Idempotency-Key belongs to another request")

// fingerprintOf returns a hash of the method, path, body and credentials of a call. It depends on the store's secret, so that
// nobody can use it to guess a password.
func (q *Queue) fingerprintOf(ctx context.Context, m *storage.Message) (string, error) {
	credentials := m.Credentials
	if m.IsOfDataset() { // its keys are secret, and a run may be resumed with a new token
		credentials = ""
	}
	var body storage.Nonce
	if !m.IsOfLaterStage() { // a handler that is retried may compute another body, such as one with a timestamp
		body = hashBody(m)
	}
	request := fmt.Sprintf("%q %q %s %q %t", m.Method, m.Path, body, credentials, m.IsOfDataset())
	fingerprint, err := q.deriveNonce(ctx, "fingerprint", request)
	return fingerprint.String(), err
}

// maxPartDepth is how many levels of a multipart body are parsed. Each level scans its content again.
const maxPartDepth = 4

// boundaryParameter captures the boundary in a Content-Type. mime.ParseMediaType refuses the whole header if a value lacks
// its quotes, as the common type=application/dicom does.
var boundaryParameter = regexp.MustCompile(`(?i);\s*boundary\s*=\s*("[^"]+"|[^;\s]+)`)

// hashBody returns the same hash for multipart bodies that differ only in their boundaries, also in those of nested parts.
func hashBody(m *storage.Message) storage.Nonce {
	if sum, ok := hashPart(textproto.MIMEHeader{"Content-Type": m.Header["Content-Type"]}, bytes.NewReader(m.Body), maxPartDepth); ok {
		return storage.HashToNonce(sum)
	}
	return storage.HashToNonce(bodyWithoutBoundary(m))
}

// hashPart hashes content, and removes from its header what depends on its boundary. ok is false if it is malformed.
func hashPart(header textproto.MIMEHeader, content io.Reader, depth int) (sum []byte, ok bool) {
	hash := sha256.New()
	contentType := header.Get("Content-Type")
	matches := boundaryParameter.FindAllStringSubmatch(contentType, -1)
	if matches == nil || depth == 0 {
		_, err := io.Copy(hash, content)
		return hash.Sum(nil), err == nil
	}
	match := matches[len(matches)-1] // curl appends its own boundary to one that the user has set
	parameter, boundary := match[0], strings.Trim(match[1], `"`)
	header.Set("Content-Type", strings.Replace(contentType, parameter, "", 1))
	header.Del("Content-Length")
	for parts := multipart.NewReader(content, boundary); ; {
		part, err := parts.NextRawPart()
		if err != nil {
			return hash.Sum(nil), err == io.EOF // a wrapped EOF means that the end is missing
		}
		sum, ok := hashPart(part.Header, part, depth-1)
		if !ok {
			return nil, false
		}
		fmt.Fprintf(hash, "%q %x\n", part.Header, sum)
	}
}

// checkRepeat returns ErrKeyReused unless m repeats the request that has this fingerprint. Callbacks, forwarded record keys and
// the calls of versions that store no fingerprint are known by their key alone.
func checkRepeat(m *storage.Message, fingerprint string) error {
	if m.Fingerprint == "" || fingerprint == "" || fingerprint == m.Fingerprint {
		return nil
	}
	return ErrKeyReused
}

// checkRepeatOfCall is checkRepeat for the call that the store has found for the key of m.
func (q *Queue) checkRepeatOfCall(ctx context.Context, m *storage.Message, id storage.ID) error {
	if m.Fingerprint == "" {
		return nil
	}
	memory, err := q.ReserveRead(ctx, ReadOne)
	if err != nil {
		return err
	}
	defer memory.Release()
	rec, err := q.findRecord(ctx, id)
	if errors.Is(err, storage.ErrNotFound) { // the result has expired, so the ID reveals nothing
		return nil
	}
	if err != nil {
		return err
	}
	return checkRepeat(m, rec.Fingerprint)
}

// findRepeatedCall returns the call that m repeats according to the record of its key. The error is ErrNotFound without such a
// record, and ErrKeyReused if m is another request.
func (q *Queue) findRepeatedCall(ctx context.Context, m *storage.Message) (storage.ID, error) {
	found, err := q.cfg.Store.FindByNonce(ctx, idempotencyRecordNonce(m.Nonce))
	if err != nil {
		return storage.ID{}, err
	}
	record, err := q.cfg.Store.Load(ctx, found)
	if err != nil {
		return storage.ID{}, err
	}
	if err := checkRepeat(m, storage.DecodeKeyRecord(record)); err != nil {
		return storage.ID{}, err
	}
	return storage.ID{Nonce: m.Nonce, Seq: found.Seq}, nil
}

// rememberKey saves the record of the key of m, which is stored as the call id.
func (q *Queue) rememberKey(ctx context.Context, m *storage.Message, id storage.ID) error {
	recordID := storage.ID{Nonce: idempotencyRecordNonce(id.Nonce), Seq: id.Seq}
	if err := q.cfg.Store.Save(ctx, recordID, storage.EncodeKeyRecord(m.Fingerprint), q.cfg.Window); err != nil {
		return fmt.Errorf("remember the Idempotency-Key: %w", err)
	}
	return nil
}

// idempotencyRecordNonce returns the nonce of the record of an Idempotency-Key. The key has its own record, because that of the
// call may already have the outcome.
func idempotencyRecordNonce(n storage.Nonce) storage.Nonce {
	return storage.HashToNonce(append([]byte("key\x00"), n[:]...))
}
