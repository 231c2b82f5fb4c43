package jetstream

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// This file chooses the replicas if Config.Replicas is 0.

const (
	// defaultReplicas is the smallest number with which one server may fail.
	defaultReplicas = 3
	// underReplicatedMetadataKey is in the metadata of a stream that got fewer replicas because the servers allowed no more.
	underReplicatedMetadataKey = "weir.grow"
	// peersWaitTimeout is how long a new store waits for a third server, and peersPollInterval how often it asks. Servers that
	// start together need a moment to find each other, and NATS 2.14 may for a while forget a replica that was added later.
	peersWaitTimeout  = 5 * time.Second
	peersPollInterval = 250 * time.Millisecond
)

// withReplicas returns config with n replicas, which weir has chosen.
func withReplicas(config jetstream.StreamConfig, n int) jetstream.StreamConfig {
	config.Replicas = n
	return withMetadataKey(config, underReplicatedMetadataKey, n < defaultReplicas)
}

func withMetadataKey(config jetstream.StreamConfig, key string, set bool) jetstream.StreamConfig {
	metadata := map[string]string{key: "true"}
	maps.Copy(metadata, config.Metadata)
	if !set {
		delete(metadata, key)
	}
	config.Metadata = metadata
	return config
}

// tooManyReplicas reports whether the servers may accept a stream with fewer replicas.
func tooManyReplicas(err error) bool {
	if api, ok := errors.AsType[*jetstream.APIError](err); ok {
		switch api.ErrorCode {
		case natserr.CodeReplicasNotSupported, natserr.CodeNoPeers, natserr.CodeNoTier, natserr.CodeInsufficientStorage, natserr.CodeInsufficientResources, natserr.CodeAccountLimitExceeded, natserr.CodeMaxStreams, natserr.CodeMaxStreamBytes:
			return true
		}
	}
	return false
}

// createStream creates a stream with the configured replicas, or else with as many as the servers allow.
func (s *Store) createStream(ctx context.Context, want jetstream.StreamConfig) (stream jetstream.Stream, err error) {
	if want.Replicas > 0 {
		return s.js.CreateStream(ctx, want)
	}
	for n := defaultReplicas; n > 0; {
		stream, err = s.js.CreateStream(ctx, withReplicas(want, n))
		if !tooManyReplicas(err) {
			return stream, err
		}
		if !s.waitForPeers(ctx, err) {
			n--
		}
	}
	if s.reduceReplicas(ctx) {
		return s.js.CreateStream(ctx, withReplicas(want, 1))
	}
	return nil, err
}

// waitForPeers pauses if a store that is being created lacks servers, and reports whether to ask again.
func (s *Store) waitForPeers(ctx context.Context, err error) (tryAgain bool) {
	if api, ok := errors.AsType[*jetstream.APIError](err); !ok || api.ErrorCode != natserr.CodeNoPeers || !s.creating {
		return false
	}
	if s.peersDue.IsZero() {
		s.peersDue = time.Now().Add(peersWaitTimeout)
	}
	return time.Now().Before(s.peersDue) && wait.Sleep(ctx, peersPollInterval) == nil
}

// reduceReplicas reduces the streams of a store that is being created to one replica, because they may have reserved the
// space that the next stream needs. It reports whether it has changed one. addReplicas uses the space that is left.
func (s *Store) reduceReplicas(ctx context.Context) (changed bool) {
	if !s.creating {
		return false
	}
	for _, want := range s.streamConfigs() {
		if stream, err := s.js.Stream(ctx, want.Name); err == nil && stream.CachedInfo().Config.Replicas > 1 {
			_, err = s.js.UpdateStream(ctx, withReplicas(stream.CachedInfo().Config, 1))
			changed = changed || err == nil
		}
	}
	return changed
}

// addReplicas adds the replicas that a stream could not get at first, and reports whether it has.
func (s *Store) addReplicas(ctx context.Context, info *jetstream.StreamInfo) (added bool) {
	if s.cfg.Replicas > 0 || info.Config.Metadata[underReplicatedMetadataKey] == "" || !inCluster(info) {
		return false
	}
	for n := defaultReplicas; n > info.Config.Replicas; n-- {
		_, err := s.js.UpdateStream(ctx, withReplicas(info.Config, n))
		if err == nil {
			s.log.Info("more NATS servers store a stream now", "stream", info.Config.Name, "replicas", n)
		}
		if !tooManyReplicas(err) {
			return err == nil
		}
	}
	return false
}

// inCluster reports whether the server of a stream has peers. A single leaf node names a cluster after itself.
func inCluster(info *jetstream.StreamInfo) bool {
	return info.Cluster != nil && info.Cluster.Name != "" && info.Cluster.Name != info.Cluster.Leader
}

// checkReplicas warns once if a stream in a cluster depends on a single server.
func (s *session) checkReplicas(info *jetstream.StreamInfo) {
	name, n := info.Config.Name, int64(info.Config.Replicas)
	if s.known[name].replicas.Swap(n) == n || !inCluster(info) {
		return
	}
	switch {
	case n == 1 && info.Config.Metadata[underReplicatedMetadataKey] != "": // with WEIR_NATS_REPLICAS=3, the store would not open
		s.log.Warn("only one server of the NATS cluster stores a stream, so its data depends on one disk; weir adds copies once there are three servers with enough space, and the NATS account allows them", "stream", name)
	case n == 1:
		s.log.Warn("only one server of the NATS cluster stores a stream, so its data depends on one disk; set WEIR_NATS_REPLICAS=3 (chart: store.nats.replicas), which needs three servers with enough space, and room for three copies in the NATS account", "stream", name)
	case n == 2:
		s.log.Warn("only two servers of the NATS cluster store a stream, so asynchronous calls fail while either is down; start a third server with enough space, or make room for a third copy in the NATS account", "stream", name)
	}
}
