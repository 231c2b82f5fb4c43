package jetstream

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
)

// A server that is cut off from its peers still responds to pings, and even describes its streams. But the
// description shows that the stream has no leader, or that the leader hears from nobody.

const (
	// quorumCheckInterval is the time between two checks. They send no request while Backlogs sees a quorum.
	quorumCheckInterval = 2 * time.Second
	// heartbeatTimeout is three heartbeats of a stream's leader.
	heartbeatTimeout = 3 * time.Second
	// switchServerAfter is how long the queue may have no quorum before weir tries another server. Most elections take less.
	switchServerAfter = 8 * time.Second
)

// hasQuorum reports whether a stream has a leader that is in contact with a majority of its servers.
func hasQuorum(info *jetstream.StreamInfo) bool {
	if info.Cluster == nil {
		return true
	}
	servers := 1
	for _, peer := range info.Cluster.Replicas {
		if seen := peer.Current || peer.Active > 0; seen && peer.Active < heartbeatTimeout {
			servers++
		}
	}
	return info.Cluster.Leader != "" && servers > info.Config.Replicas/2
}

// sinceQuorum returns the time since the queue was last seen with a quorum.
func (s *session) sinceQuorum() time.Duration { return time.Since(*s.quorumAt.Load()) }

// watchQuorum tries one server after the other while the queue has no quorum.
func (s *session) watchQuorum(ctx context.Context) {
	logged := false
	for wait.Sleep(ctx, quorumCheckInterval) == nil {
		if s.sinceQuorum() < quorumCheckInterval {
			logged = false
			continue
		}
		connection := s.reconnectCount()
		_, err := attemptWithTimeout(ctx, s, func(ctx context.Context) (jetstream.Stream, error) { return s.lookUpStream(ctx, s.queueName()) })
		if s.sinceQuorum() < switchServerAfter || errors.Is(err, jetstream.ErrStreamNotFound) || ctx.Err() != nil {
			continue
		}
		hasOthers := s.conn.ConnectedClusterName() != "" || len(s.conn.Servers()) > 1
		if !hasOthers || !s.conn.IsConnected() || s.reconnectCount() != connection {
			continue
		}
		if !logged {
			logged = true
			s.log.Warn("the NATS server does not reach enough of the servers that store the queue; weir tries the others, and asynchronous calls fail until one does; check the servers and the network between them",
				"server", s.conn.ConnectedServerName())
		}
		_ = s.conn.ForceReconnect() // fails only if the connection is closed
	}
}
