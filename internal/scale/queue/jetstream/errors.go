package jetstream

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// JetStream's error codes that have no name in the client library.
const (
	codeInsufficientResources jetstream.ErrorCode = 10023
	codeInsufficientMemory    jetstream.ErrorCode = 10028
	codeNotFound              jetstream.ErrorCode = 10037
	codeInsufficientStorage   jetstream.ErrorCode = 10047
	codeTooLarge              jetstream.ErrorCode = 10054
	codeNoPeers               jetstream.ErrorCode = 10005
	codeAccountLimitExceeded  jetstream.ErrorCode = 10002
	codeReplicasNotSupported  jetstream.ErrorCode = 10074
	codeNotStored             jetstream.ErrorCode = 10077
	codeMaxConsumers          jetstream.ErrorCode = 10026
	codeMaxStreams            jetstream.ErrorCode = 10027
	codeInvalidStream         jetstream.ErrorCode = 10052
	codeMaxStreamBytes        jetstream.ErrorCode = 10122
	codeNoTier                jetstream.ErrorCode = 10120
	codeIDConflict            jetstream.ErrorCode = 10158
	codeWrongSequence         jetstream.ErrorCode = 10071
	codeWrongSequenceConst    jetstream.ErrorCode = 10164
)

// missingItemPattern matches the errors of a deletion, of which the client library keeps only the text.
var missingItemPattern = regexp.MustCompile(`no message found|sequence \d+ not found`)

// itemName names a call in an error. Errors are logged, and the ID is a secret.
func itemName(id storage.ID) string { return "item " + strconv.FormatUint(id.Seq, 10) }

// nonceInSubject matches the secret part of an ID in the subject of a record or a dead letter.
var nonceInSubject = regexp.MustCompile(`\.[a-z2-7]{26}\b`)

// withoutIDs returns a message of the server, which may quote a subject, for a log.
func withoutIDs(text string) string { return nonceInSubject.ReplaceAllString(text, ".ID") }

// wrapError adds the matching error of package queue.
func wrapError(action string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, nats.ErrReconnectBufExceeded) { // its text blames a buffer, which is switched off
		err = nats.ErrDisconnected
	}
	return fmt.Errorf("%s: %w: %w", action, errorKind(err), err)
}

func errorKind(err error) error {
	if api, ok := errors.AsType[*jetstream.APIError](err); ok {
		return apiErrorKind(api)
	}
	switch {
	case errors.Is(err, jetstream.ErrMsgDeleteUnsuccessful) && missingItemPattern.MatchString(err.Error()):
		return storage.ErrNotFound
	case errors.Is(err, jetstream.ErrMsgNotFound):
		return storage.ErrNotFound
	case errors.Is(err, nats.ErrMaxPayload):
		return storage.ErrTooLarge
	}
	return storage.ErrUnavailable
}

func apiErrorKind(api *jetstream.APIError) error {
	switch api.ErrorCode {
	case codeNotFound:
		return storage.ErrNotFound
	case codeInsufficientResources, codeInsufficientMemory, codeInsufficientStorage, codeAccountLimitExceeded:
		return storage.ErrFull
	case codeTooLarge:
		return storage.ErrTooLarge
	case codeNotStored:
		// "maximum bytes exceeded" or "maximum messages per subject exceeded". Other texts describe
		// problems of the server.
		if strings.Contains(api.Description, "maximum") || strings.Contains(api.Description, "no space left") {
			return storage.ErrFull
		}
	}
	return storage.ErrUnavailable
}

func hasCode(err error, code jetstream.ErrorCode) bool {
	if err == nil {
		return false
	}
	var api *jetstream.APIError
	return errors.As(err, &api) && api.ErrorCode == code
}

func isWrongSequence(err error) bool {
	var api *jetstream.APIError
	return errors.As(err, &api) && (api.ErrorCode == codeWrongSequence || api.ErrorCode == codeWrongSequenceConst)
}

// isRetryable reports whether the server did not respond, so that the request can be repeated.
func isRetryable(err error) bool {
	return errors.Is(err, nats.ErrNoResponders) || errors.Is(err, jetstream.ErrNoStreamResponse) ||
		errors.Is(err, nats.ErrTimeout) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, nats.ErrReconnectBufExceeded) || errors.Is(err, nats.ErrConnectionReconnecting) ||
		errors.Is(err, nats.ErrDisconnected)
}
