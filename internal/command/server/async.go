package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/jetstream"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// reconnectInterval is the time between two attempts to connect to NATS servers.
	reconnectInterval = time.Second
	// dataDirRetryInterval is the time between two attempts to open WEIR_DATA_DIR, which somebody has to
	// repair.
	dataDirRetryInterval = 30 * time.Second
	// otherInstanceStopTimeout is how long weir waits for another instance to stop before it opens
	// WEIR_DATA_DIR: during an update the old pod may still run.
	otherInstanceStopTimeout = time.Minute
)

// newQueue returns the queue of asynchronous calls, whose store is not open yet.
func (w *Server) newQueue() *queue.LazyQueue {
	c := queue.LazyQueueConfig{Setting: "WEIR_NATS_URL", Interval: reconnectInterval, Log: w.log}
	if w.config.usesEmbeddedNATS() {
		c.Setting, c.Interval = cmp.Or(w.config.defaultStore, "WEIR_DATA_DIR="+w.config.DataDir), dataDirRetryInterval
	}
	config := w.storeConfig()
	c.Open = func(ctx context.Context) (queue.Config, io.Closer, error) {
		store, err := jetstream.Open(ctx, config)
		if err != nil {
			return queue.Config{}, nil, err
		}
		if w.config.defaultStore != "" {
			w.logUnfinishedCalls(ctx, store)
		}
		return w.queueConfig(store), store, nil
	}
	return queue.NewLazyQueue(c)
}

// runQueue processes calls until ctx is done.
func (w *Server) runQueue(ctx context.Context) error {
	if w.config.usesEmbeddedNATS() && w.cluster != nil {
		if err := w.awaitSoleInstance(ctx); err != nil {
			return err
		}
	}
	return w.async.Run(ctx, w.gateway)
}

// awaitSoleInstance waits until there are no other instances of weir in this release. With embedded
// stores, they would not know each other's calls.
func (w *Server) awaitSoleInstance(ctx context.Context) error {
	logged := false
	for deadline := time.Now().Add(otherInstanceStopTimeout); ; {
		known, alone := w.cluster.IsSoleInstance()
		switch {
		case known && alone:
			return nil
		case known && time.Now().After(deadline):
			return fmt.Errorf("WEIR_DATA_DIR works only with a single instance of weir, but others of release %q are running (%s): run one instance (chart: store.embedded), or store calls in WEIR_NATS_URL",
				w.config.Release, strings.Join(w.provider.Peers(), ", "))
		case known && !logged:
			logged = true
			w.log.Warn("another instance of weir is running; asynchronous calls are rejected until it has stopped", "peers", w.provider.Peers())
		}
		if wait.Sleep(ctx, 100*time.Millisecond) != nil {
			return nil
		}
	}
}

func (w *Server) storeConfig() jetstream.Config {
	s := w.config
	_, largestResponse := s.bodyLimits(w.memory.HardLimit())
	return jetstream.Config{
		Name: cmp.Or(s.NatsPrefix, s.Release), Log: w.log,
		Dir: cmp.Or(s.DataDir, s.defaultStore), Sync: s.NatsSync == "always", Listen: s.NatsListen,
		MemoryLimit: w.memory.HardLimit, MemoryRemedy: w.memory.HardLimitRemedy(), SpareMemory: w.memory.SpareForReads,
		URL: s.NatsURL, Domain: s.NatsDomain, Replicas: s.NatsReplicas, Credentials: s.NatsCredentials,
		User: s.NatsUser, Password: s.NatsPassword, CurrentPassword: w.natsPassword(), CA: s.NatsCa, Certificate: s.NatsCert, Key: s.NatsKey,
		MaxData: int(s.AsyncMaxBody+s.MaxHeader) + maxMessageOverhead, MaxRecord: queue.RecordSize(largestResponse),
		MaxBytes: s.maxStoreBytes(), MaxLane: int64(s.AsyncMaxCalls), LetterBytes: s.maxStoreBytes() / 4,
		Window: s.AsyncWindow,
	}
}

// maxMessageOverhead is the maximum size of a stored call without the request: the path, and the
// details of a dead letter.
const maxMessageOverhead = 64 << 10

func (w *Server) queueConfig(store storage.Store) queue.Config {
	s := w.config
	resultSize, callbackSize := s.bodyLimits(w.memory.HardLimit())
	config := queue.Config{
		Store: store, StoreIsExternal: s.NatsURL != "",
		Fleet: w.fleet, Log: w.log, Share: w.instanceRank, Memory: w.memory, OwnURL: w.progressURL,
		MayHoldSlots: func(ctx context.Context, pod *fleet.Pod) bool {
			counters, err := w.scraper.Read(ctx, pod)
			return err != nil || counters.Abandoned > 0
		},
		MaxAge: s.AsyncMaxAge, MaxRun: s.AsyncMaxTime, Window: s.AsyncWindow,
		ResultTTL: s.AsyncResultTime, ResultSize: resultSize,
		Callbacks: callback.Config{
			Allow: splitList(s.CallbackAllow), DenyPrivate: s.CallbackDenyPrivate, Own: w.ownHosts(), Namespace: w.namespace,
			IsInCluster: w.network.isInCluster, Timeout: s.CallbackTimeout, MaxBody: callbackSize, Concurrency: s.CallbackConcurrency,
		},
	}
	if w.cluster != nil { // on one machine, an Event is a line of the log, which has one for each dead letter already
		config.SendEvent = w.provider.Event
	}
	if w.local == nil {
		config.ReadStderr = newStderrReader(w.cluster).read
		config.ReadMemoryPeak = func(ctx context.Context, pod *fleet.Pod) oomlimit.Peak {
			counters, _ := w.scraper.Read(ctx, pod) // after an error, the peak is unknown
			return counters.MemoryPeak
		}
		config.SampleThreads = podSampler{w.scraper}.sample
	} else if proctable.CanCountRunnable() {
		config.Processors = resource.Processors()
		config.SampleThreads = machineSampler{config.Processors, w.local.CountRunnable}.sample
		config.TriggerScaling = func(ref function.Ref) { w.autoscaler.Trigger(ref) } // which is created later
	}
	config.Callbacks.Retry.Attempts = s.CallbackAttempts
	if config.ResultSize == 0 {
		config.ResultSize = -1 // store no body; 0 would be the default size
	}
	if w.options.Queue != nil {
		w.options.Queue(&config)
	}
	return config
}

// ownHosts returns the hosts under which functions and clients reach weir. A
// callback to one of them is a call of a function.
func (w *Server) ownHosts() []string {
	s := w.config
	own := splitList(s.Hosts)
	address := s.Listen
	if w.listener != nil {
		address = w.listener.Addr().String()
	}
	host, port, _ := net.SplitHostPort(address)
	hosts := append([]string{"localhost", "127.0.0.1", "::1"}, listenAddresses(host)...)
	// A machine may have a name that no URL can contain, or none.
	if name, _ := os.Hostname(); callback.CheckOwnHosts([]string{net.JoinHostPort(name, port)}) == nil {
		hosts = append(hosts, strings.ToLower(name))
	}
	for _, host := range hosts {
		own = append(own, net.JoinHostPort(host, port))
	}
	slices.Sort(own)
	return slices.Compact(own)
}

// listenAddresses returns the IP addresses that a listener on host has: all of the
// machine for an unspecified host.
func listenAddresses(host string) (all []string) {
	ip, err := netip.ParseAddr(host)
	if host != "" && (err != nil || !ip.IsUnspecified()) {
		return []string{host}
	}
	local, _ := net.InterfaceAddrs() // after an error, callbacks to them are rejected
	for _, a := range local {
		if n, ok := a.(*net.IPNet); ok {
			all = append(all, n.IP.String())
		}
	}
	return all
}

// lockFile is locked while weir uses WEIR_DATA_DIR.
const lockFile = "weir.lock"

// lockDataDir creates WEIR_DATA_DIR if necessary and locks it for this process. The
// kernel releases the lock if the process is killed.
func lockDataDir(dir string) (unlock func(), err error) {
	if dir == "" {
		return func() {}, nil
	}
	unlock, err = LockDir(dir)
	if err != nil {
		return nil, fmt.Errorf("WEIR_DATA_DIR=%q: %w", dir, err)
	}
	return unlock, nil
}

// LockDir creates a directory if necessary, and locks it.
func LockDir(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	switch err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		_ = f.Close()
		return nil, errors.New("another instance of weir uses this directory: use a different one for each instance")
	case err != nil:
		_ = f.Close()
		return nil, fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return func() { _ = f.Close() }, nil
}
