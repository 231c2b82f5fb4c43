package jetstream

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// session is the connection to the server, with what it has seen of the streams. The owners of the streams share it, and send
// their requests through it.
type session struct {
	cfg     Config
	log     *slog.Logger
	backend backend
	traits  traits
	conn    *nats.Conn
	js      jetstream.JetStream

	// known has all streams by name, and knownQueue is one of them. The map does not change.
	known      map[string]*knownStream
	knownQueue *knownStream
	// quorumAt is when the queue was last seen with a quorum.
	quorumAt atomic.Pointer[time.Time]
	// suspected is signaled if a stream may be lost.
	suspected chan struct{}

	outage          outage
	windows         windows
	notifications   chan []byte
	permissionError atomic.Pointer[string] // the last permission that the server denied
}

// LeaseDuration implements storage.Store.
func (s *session) LeaseDuration() time.Duration { return s.cfg.Lease }

// MaxItemSize implements storage.Store.
func (s *session) MaxItemSize() int {
	return min(s.cfg.maxMessage(), max(int(s.conn.MaxPayload())-maxHeaderSize, 0))
}

// publish stores a message. It retries only if the server can detect duplicates.
func (s *session) publish(ctx context.Context, msg *nats.Msg) (*jetstream.PubAck, error) {
	if _, hasID := msg.Header[jetstream.MsgIDHeader]; hasID {
		return s.publishOnce(ctx, msg)
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	return attemptIn(ctx, s, s.windows.puts, 1, func(ctx context.Context) (*jetstream.PubAck, error) {
		return s.js.PublishMsg(ctx, msg, jetstream.WithRetryAttempts(0))
	})
}

// publishRetrying stores a message. Without an ID, it may store it twice.
func (s *session) publishRetrying(ctx context.Context, msg *nats.Msg) (*jetstream.PubAck, error) {
	return retryIn(ctx, s, s.windowFor(msg.Subject), func(ctx context.Context) (*jetstream.PubAck, error) {
		return s.js.PublishMsg(ctx, msg, jetstream.WithRetryAttempts(0))
	})
}

// requestRetrying sends a request, and retries until there is a response.
func (s *session) requestRetrying(ctx context.Context, w *window, subject string, data []byte) error {
	_, err := retryIn(ctx, s, w, func(ctx context.Context) (*nats.Msg, error) { return s.conn.RequestWithContext(ctx, subject, data) })
	return err
}

// getMsg reads a message of a stream.
func (s *session) getMsg(ctx context.Context, stream jetstream.Stream, seq uint64, opts ...jetstream.GetMsgOpt) (*jetstream.RawStreamMsg, error) {
	return retry(ctx, s, func(ctx context.Context) (*jetstream.RawStreamMsg, error) { return stream.GetMsg(ctx, seq, opts...) })
}

// lastMessage returns the last message of a subject, which may be in any block of the stream. w may be nil.
func (s *session) lastMessage(ctx context.Context, w *window, stream jetstream.Stream, subject string) (*jetstream.RawStreamMsg, error) {
	return retryIn(ctx, s, w, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return stream.GetLastMsgForSubject(ctx, subject)
	})
}
