package jetstream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

const (
	// dialTimeout is the timeout for connecting to one server.
	dialTimeout = 2 * time.Second
	// reconnectWait is the time between attempts to reconnect.
	reconnectWait = 250 * time.Millisecond
	// pingInterval and maxPingsOutstanding detect a server that disappears without closing the connection.
	pingInterval        = 5 * time.Second
	maxPingsOutstanding = 2
)

// minVersion is the first version of nats-server that supports a time to live for each message.
var minVersion = [2]int{2, 11}

func (s *session) connect(ctx context.Context) (err error) {
	options := s.options()
	if deadline, ok := ctx.Deadline(); ok {
		options = append(options, nats.Timeout(max(min(dialTimeout, time.Until(deadline)), time.Millisecond)))
	}
	s.conn, err = s.backend.Connect(options...)
	if err != nil {
		return err
	}
	s.js, err = jetstream.NewWithAPIPrefix(s.conn, s.apiPrefix())
	if err != nil {
		return fmt.Errorf("JetStream: %w", err)
	}
	return s.checkServer(ctx)
}

// apiPrefix returns the beginning of the subjects of JetStream's API.
func (s *session) apiPrefix() string {
	if s.cfg.Domain == "" {
		return jetstream.DefaultAPIPrefix
	}
	return "$JS." + s.cfg.Domain + ".API."
}

func (s *session) options() []nats.Option {
	return []nats.Option{
		nats.Name("weir " + s.cfg.Name),
		nats.Timeout(dialTimeout), nats.MaxReconnects(-1), nats.ReconnectWait(reconnectWait),
		nats.ReconnectJitter(reconnectWait, reconnectWait), nats.PingInterval(pingInterval), nats.MaxPingsOutstanding(maxPingsOutstanding),
		nats.IgnoreAuthErrorAbort(), // the permissions may be restored
		nats.ReconnectBufSize(-1),   // return an error instead of buffering
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			if err != nil {
				s.log.Warn("connection to the store of calls lost; reconnecting", "error", err)
			}
		}),
		nats.ReconnectErrHandler(func(_ *nats.Conn, err error) { s.outage.dialError.Store(&err) }),
		nats.ReconnectHandler(func(conn *nats.Conn) {
			s.outage.end()
			s.log.Info("reconnected to the store of calls", "server", conn.ConnectedServerName())
		}),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			text := natserr.WithoutIDs(err.Error())
			if errors.Is(err, nats.ErrPermissionViolation) {
				s.permissionError.Store(&text)
			}
			s.log.Warn("the store of calls", "error", text)
		}),
	}
}

func (s *session) isNATS211() bool {
	return strings.HasPrefix(s.conn.ConnectedServerVersion(), "2.11.")
}

// checkServer returns an error if the server is too old or has no JetStream.
func (s *session) checkServer(ctx context.Context) error {
	version := s.conn.ConnectedServerVersion()
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && (major < minVersion[0] || major == minVersion[0] && minor < minVersion[1]) {
		return fmt.Errorf("the NATS server has version %s: weir needs %d.%d or later", version, minVersion[0], minVersion[1])
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	_, err := attemptWithTimeout(ctx, s, s.js.AccountInfo) // a server without peers may be silent, and the next Open may get another
	if errors.Is(err, jetstream.ErrJetStreamNotEnabled) || errors.Is(err, nats.ErrNoResponders) && s.traits.failsAlone {
		return errNoJetStream
	}
	return s.explainError("JetStream", err)
}
