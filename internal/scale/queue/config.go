package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/concurrency"
	"github.com/weir-run/weir/internal/scale/queue/progress"
	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Config has the settings of a Queue. Limits that are zero have their defaults.
type Config struct {
	Store storage.Store
	// StoreIsExternal is true if each read of the store crosses the network.
	StoreIsExternal bool
	Fleet           *fleet.Fleet
	Log             *slog.Logger
	// Memory is that of weir itself. Nil means no limit.
	Memory *memory.Budget
	// Share returns the rank of this instance among those with the same store, from 0, and their
	// number. If it is nil, there is only this one.
	Share func() (rank, instances int)
	// OwnURL returns the URL at which handlers reach this very instance, without a slash at its end. If it is nil or
	// returns "", they cannot report progress.
	OwnURL func() string
	// MayHoldSlots reports whether requests that have timed out may still hold slots of a pod. It may be nil.
	MayHoldSlots func(context.Context, *fleet.Pod) bool
	// ReadStderr finds a contract.Failure's LogID in the log of the pod with this UID. It may be nil.
	ReadStderr func(ctx context.Context, e *fleet.Entry, pod, logID string) string
	// ReadMemoryPeak asks the fwatchdog of a pod for its peak. It may be nil.
	ReadMemoryPeak func(context.Context, *fleet.Pod) oomlimit.Peak
	// SampleThreads counts the runnable threads of a function. If it is nil, calls start regardless of the processors.
	SampleThreads func(context.Context, *fleet.Entry) concurrency.Sample
	// Processors is how many local replicas share. It is 0 if they cannot be sampled.
	Processors int
	// TriggerScaling is called when calls wait for a slot while these processors are idle. It may be nil.
	TriggerScaling func(function.Ref)
	// SendEvent tells the owner of a function of new dead letters. It must not block, and may be nil.
	SendEvent func(function.Ref, function.Event)

	// MaxAge is how long a call may wait for a handler.
	MaxAge time.Duration
	// MaxRun limits one request to a pod, without the wait for a slot.
	MaxRun time.Duration
	// ResultTTL is how long the result of a call is stored, and ResultSize the largest body of
	// a response that is stored with it. A negative size stores none.
	ResultTTL  time.Duration
	ResultSize int64
	// Window is how long an Idempotency-Key is remembered.
	Window time.Duration

	// Callbacks are the settings for callback URLs.
	Callbacks callback.Config
}

// Defaults of Config.
const (
	DefaultMaxAge          = 24 * time.Hour
	DefaultMaxRunTime      = 12 * time.Hour
	DefaultResultTTL       = DefaultMaxAge
	DefaultResultSize      = 1 << 20
	DefaultDuplicateWindow = time.Hour
)

const (
	// pollInterval is how often the backlogs are read. Calls from another instance start that late if its
	// notification is lost.
	pollInterval = time.Second
	// pollTimeout limits one read.
	pollTimeout = 10 * time.Second
	// writeTimeout is how long a stopped Queue may still write outcomes to the store.
	writeTimeout = 5 * time.Second
)

// Queue processes the asynchronous calls of a Store. It is safe for concurrent use.
type Queue struct {
	Inspector
	cfg     Config
	pods    Deliverer
	metrics *metrics
	// random returns values in [0,1).
	random    func() float64
	callbacks *callbackSender
	secret    atomic.Pointer[[32]byte] // of the store
	callIDs   *callIDIndex
	jobs      *activeJobs
	peers     peerActivity
	uptime    uptime
	claims    *peerClaims
	reporters *progressReporters
	// itemSpace divides the space for items among the lanes, and deadLetterSpace the space for dead letters.
	itemSpace, deadLetterSpace *space.Keeper
	spaceWaiters               *space.Waiters
	notices                    atomic.Pointer[[]StoreNotice]

	// fetchCtx ends when no more calls may be fetched.
	fetchCtx    context.Context
	cancelFetch context.CancelFunc
	// The end of runCtx interrupts running calls. writeCtx ends writeTimeout later, and stops writes to the store.
	runCtx      context.Context
	interrupt   context.CancelFunc
	writeCtx    context.Context
	stopWriting context.CancelFunc
	// fetchers counts the workers and expiry sweeps, which return only after their jobs. goroutines counts all others.
	fetchers, goroutines sync.WaitGroup

	mu      sync.Mutex
	running atomic.Bool // is set after pods
	queues  map[storage.Lane]*functionQueue

	newerFormatLog rate.Sometimes
}

// New returns a Queue. Submit and LookUpCall work immediately; Run processes the calls.
func New(cfg Config) (*Queue, error) {
	if cfg.Store == nil || cfg.Fleet == nil || cfg.Log == nil {
		return nil, errors.New("queue: Store, Fleet and Log must be given")
	}
	if cfg.Memory == nil {
		cfg.Memory = memory.New(memory.Config{})
	}
	if cfg.Share == nil {
		cfg.Share = func() (int, int) { return 0, 1 }
	}
	if cfg.OwnURL == nil {
		cfg.OwnURL = func() string { return "" }
	}
	cfg.MaxAge = cmp.Or(max(0, cfg.MaxAge), DefaultMaxAge)
	cfg.MaxRun = cmp.Or(max(0, cfg.MaxRun), DefaultMaxRunTime)
	cfg.ResultTTL = cmp.Or(max(0, cfg.ResultTTL), DefaultResultTTL)
	cfg.ResultSize = max(0, cmp.Or(cfg.ResultSize, DefaultResultSize))
	cfg.Window = cmp.Or(max(0, cfg.Window), DefaultDuplicateWindow)
	q := &Queue{
		cfg: cfg, random: rand.Float64, callIDs: newCallIDIndex(cfg.Store),
		Inspector: Inspector{
			store: &readSizes{Store: cfg.Store, followsReads: cfg.StoreIsExternal},
			fleet: cfg.Fleet, log: cfg.Log, resultSize: cfg.ResultSize,
			lookups: cfg.Memory.NewAccount(memory.Read), pages: cfg.Memory.NewAccount(memory.Read),
		},
		jobs: newActiveJobs(), queues: map[storage.Lane]*functionQueue{},
		peers: peerActivity{instance: rand.Uint64(), reports: map[uint64]activityReport{}},
	}
	q.itemSpace = space.NewKeeper(cfg.Store.MaxItemSize, cfg.Store.ItemUsage)
	q.deadLetterSpace = space.NewKeeper(cfg.Store.MaxItemSize, cfg.Store.DeadLetterUsage)
	q.claims = newPeerClaims(q.peers.instance, cfg.Store.LeaseDuration(), time.Now())
	q.reporters = &progressReporters{board: progress.NewBoard(q.peers.instance), ownURL: cfg.OwnURL, byToken: map[string]*progressReporter{}}
	q.newerFormatLog.Interval = newerFormatLogInterval
	q.spaceWaiters = space.NewWaiters(q.itemSpace)
	q.fetchCtx, q.cancelFetch = context.WithCancel(context.Background())
	q.runCtx, q.interrupt = context.WithCancel(context.Background())
	q.writeCtx, q.stopWriting = context.WithCancel(context.Background())
	var err error
	q.callbacks, err = newCallbackSender(cfg.Callbacks, q)
	if err != nil {
		return nil, fmt.Errorf("callbacks: %w", err)
	}
	q.metrics = newMetrics(q)
	return q, nil
}

// instanceRank returns valid values of Config.Share.
func (q *Queue) instanceRank() (rank, instances int) {
	rank, instances = q.cfg.Share()
	instances = max(1, instances)
	return min(max(0, rank), instances-1), instances
}

// pendingRecordTTL is how long the record of a call without an outcome is stored: longer than a call can last.
func (q *Queue) pendingRecordTTL() time.Duration { return q.cfg.MaxAge + q.cfg.MaxRun + time.Hour }
