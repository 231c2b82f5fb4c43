// Package jetstream stores calls in NATS JetStream, either in an embedded server with a directory
// or in external servers. It implements storage.Store. Only this package and those below it use NATS.
//
// A store has four streams:
//
//   - NAME-queue has the items, with one subject for each lane. A subject for each item would cost too much
//     memory. New items are rejected at MaxBytes, or at MaxLane. Package space divides the bytes among the lanes.
//   - NAME-records has one record for each call, with a time to live. resulttrimmer.go says which are deleted when it is full.
//   - NAME-dead-letters rejects new ones when it is full.
//   - NAME-meta has the secret, and the lock of format1.go.
//
// A lane has a durable pull consumer, which the first fetch creates, and which is deleted after idleTimeout.
//
// A Store is the client of either kind of server. backend.go defines what differs between them.
//
// With NATS 2.14, a stream that has grown from two copies to three can leave out the third for about five minutes after
// a change of its leader. If one of the first two servers fails in that time, calls get 503.
package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Config has the settings of a Store. Either Dir or URL must be set.
type Config struct {
	// Name is the prefix of all streams and subjects: letters, digits, '-' and '_'. Instances with
	// the same Name and servers share their calls. The default is "weir".
	Name string
	Log  *slog.Logger

	// Dir is the directory of the embedded server. Only one process can use it.
	Dir string
	// Sync makes the embedded store survive a power failure; see embeddedServer.
	Sync bool
	// Listen is the HOST:PORT at which the embedded server accepts connections, for example of the
	// nats command. If it is empty, the server opens no port. Addresses other than loopback require
	// User and Password.
	Listen string
	// Reserve is the free disk space in bytes that is kept for queued calls. The default is 64 MiB or
	// 2 % of the file system, at most 1 GiB.
	Reserve int64
	// MemoryLimit returns the present memory limit of this process, of which the embedded server gets a part. If it is nil or
	// returns 0, there is none.
	MemoryLimit func() int64
	// MemoryRemedy says how the owner raises it.
	MemoryRemedy string
	// SpareMemory is memory.Budget.SpareForReads. If it is nil, the embedded server gets no more than its part of the limit.
	SpareMemory func(held int64) int64

	// URL has the external servers, separated by commas.
	URL string
	// Domain is the JetStream domain, if it is not that of the servers in URL.
	Domain string
	// Replicas is the number of external servers that store each item. With 0, new streams get three, or as
	// many as the servers allow, and existing ones keep theirs.
	Replicas int
	// Credentials is a .creds file.
	Credentials    string
	User, Password string
	// CurrentPassword, if it is set, replaces Password at each connection to an external server.
	CurrentPassword func() string
	// CA is a file with the certificates that verify the server, instead of those of the system.
	// Certificate and Key are the client certificate.
	CA, Certificate, Key string

	// MaxData is the maximum size of an item in bytes. The default is 8 MiB minus 1 KiB. External
	// servers have their own limit (max_payload).
	MaxData int
	// MaxRecord is the maximum size of a record. If it is above MaxData, it applies to items too.
	MaxRecord int
	// MaxBytes limits the total size of all items. The default is 16 GiB, or 4 GiB for external
	// servers, which reserve it at once. MaxLane limits the number of items in a lane. The default
	// is 1,000,000.
	//
	// On external servers, the defaults of MaxBytes, RecordBytes and LetterBytes shrink to fit the account; see quota.go.
	MaxBytes, MaxLane int64
	// RecordBytes and MaxRecords limit the records, of which old ones are deleted. The defaults are a quarter of
	// MaxBytes, but at least 1 GiB, and 1,000,000. MemoryLimit may allow fewer.
	RecordBytes, MaxRecords int64
	// LetterBytes limits the dead letters. New ones are rejected. The default is 1 GiB.
	LetterBytes int64
	// Window is how long a key of Put is remembered. The default is 2 minutes. Each remembered Put
	// takes about 150 bytes of memory. The embedded server remembers only those with a key,
	// external servers remember all.
	Window time.Duration
	// Lease is how long an instance may process an item without Extend. The default is 15 s.
	Lease time.Duration
}

const (
	defaultName                  = "weir"
	defaultMaxItemSize           = 8<<20 - maxHeaderSize // above 8 MiB, NATS logs a warning
	defaultMaxQueueBytes         = 16 << 30
	defaultMaxExternalQueueBytes = 4 << 30
	defaultMaxLaneItems          = 1_000_000
	minDefaultRecordBytes        = 1 << 30
	defaultMaxDeadLetterBytes    = 1 << 30
	defaultMaxRecords            = 1_000_000
	defaultDuplicateWindow       = 2 * time.Minute
	defaultLease                 = 15 * time.Second
)

// serverRequestTimeout limits each request to the server. A cluster elects a new leader in less time.
const serverRequestTimeout = 10 * time.Second

// attemptTimeout limits one attempt of a request that can be repeated.
const attemptTimeout = 3 * time.Second

// maxHeaderSize is the maximum size of an item's subject and headers.
const maxHeaderSize = 1 << 10

var validName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

func (c *Config) applyDefaults() error {
	if (c.Dir == "") == (c.URL == "") {
		return errors.New("expected either a directory or the URL of a NATS server")
	}
	if c.Name == "" {
		c.Name = defaultName
	}
	if !validName.MatchString(c.Name) {
		return fmt.Errorf("%q is not a valid prefix for streams: expected 1 to 64 letters, digits, - and _", c.Name)
	}
	if c.Domain != "" && !validName.MatchString(c.Domain) {
		return fmt.Errorf("%q is not a valid JetStream domain: expected 1 to 64 letters, digits, - and _", c.Domain)
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	c.MemoryRemedy = cmp.Or(c.MemoryRemedy, "raise the memory limit")
	if c.Dir != "" && c.Replicas > 1 {
		return errors.New("replicas require external NATS servers")
	}
	if c.Dir != "" {
		c.Replicas = 1
	}
	setDefault(&c.MaxData, defaultMaxItemSize)
	if c.URL != "" {
		setDefault(&c.MaxBytes, defaultMaxExternalQueueBytes)
	}
	setDefault(&c.MaxBytes, defaultMaxQueueBytes)
	setDefault(&c.MaxLane, defaultMaxLaneItems)
	setDefault(&c.RecordBytes, max(minDefaultRecordBytes, c.MaxBytes/4))
	setDefault(&c.MaxRecords, defaultMaxRecords)
	setDefault(&c.LetterBytes, defaultMaxDeadLetterBytes)
	setDefault(&c.Window, defaultDuplicateWindow)
	setDefault(&c.Lease, defaultLease)
	return nil
}

// maxMessage returns the maximum size of the data of any message.
func (c *Config) maxMessage() int { return max(c.MaxData, c.MaxRecord) }

func setDefault[T int | int64 | time.Duration](value *T, fallback T) {
	if *value == 0 {
		*value = fallback
	}
}

// Store implements storage.Store through the owners of its streams. It creates these streams, and keeps them in order.
// Call Close when it is no longer used.
type Store struct {
	parts

	*session
	calls       *callStream
	outcomes    *recordStream
	deadLetters *letterStream

	meta jetstream.Stream
	// secret is kept in case the server loses it.
	secret atomic.Pointer[[32]byte]

	// creating is true during Open if none of the streams has ever had a message.
	creating bool
	// peersDue is when it stops waiting for more servers, or zero before the wait.
	peersDue time.Time
	// oldQueue is true while the queue is a stream of format 1 on external servers.
	oldQueue atomic.Bool
	// maxWindow is the server's limit of the duplicate window, if Config.Window is above it.
	maxWindow atomic.Int64

	stop    context.CancelFunc
	running sync.WaitGroup
}

// parts are what the callers of a Store reach: the owners of its streams, or the wrappers of embeddedServer.
type parts struct {
	storage.ItemStore
	storage.RecordStore
	storage.DeadLetterStore
}

var _ storage.Store = (*Store)(nil)

// Open starts the embedded server or connects to external ones, and creates missing streams. If the
// error wraps storage.ErrUnavailable, another attempt may succeed later. Other errors need an
// administrator.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	given := cfg
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	s := &Store{session: &session{
		cfg: cfg, log: cfg.Log, windows: newWindows(), notifications: make(chan []byte, maxNotifications), suspected: make(chan struct{}, 1),
	}}
	var err error
	s.backend, s.traits, err = startBackend(ctx, s)
	if err != nil {
		return nil, err
	}
	s.calls = newCallStream(s.session)
	s.outcomes = newRecordStream(s.session)
	s.deadLetters = newLetterStream(s.session, s.backend.Files(cfg.lettersName()))
	s.known = map[string]*knownStream{}
	for _, stream := range s.streamConfigs() {
		s.known[stream.Name] = &knownStream{}
	}
	s.knownQueue = s.known[s.queueName()]
	if err := s.open(ctx, newStreamSizer(s, given)); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Store) open(ctx context.Context, sizer *streamSizer) error {
	if err := s.connect(ctx); err != nil {
		return err
	}
	err := s.ensureStreams(ctx, sizer)
	if s.lowerDuplicateWindow(err) {
		err = s.ensureStreams(ctx, sizer)
	}
	if err != nil {
		return err
	}
	sizer.grow(ctx)
	s.checkMaxPayload()
	s.calls.redelivery.lastSeq = s.calls.queue.CachedInfo().State.LastSeq
	s.calls.redelivery.connection = s.reconnectCount()
	if err := s.subscribe(); err != nil {
		return natserr.Wrap("subscribe to notifications", err)
	}
	s.parts, err = s.backend.Attach(ctx)
	if err != nil {
		return err
	}
	s.creating = false
	s.quorumAt.Store(new(time.Now()))
	for _, stream := range []jetstream.Stream{s.calls.queue, s.outcomes.records, s.deadLetters.letters, s.meta} {
		s.observeStreamAtStart(stream.CachedInfo())
	}
	background, stop := context.WithCancel(context.Background())
	s.stop = stop
	records := s.outcomes.records.CachedInfo()
	s.running.Go(func() { s.outcomes.watchEvictions(background, records) })
	s.running.Go(func() { s.outcomes.trimmer.run(background, records.State.LastSeq) })
	s.running.Go(func() { s.calls.cleanUpConsumers(background) })
	s.running.Go(func() { s.backend.Run(background) })
	s.running.Go(func() { s.migrateLegacyQueue(background) })
	return nil
}

// Close closes the connection, and stops the embedded server.
func (s *Store) Close() error {
	if s.stop != nil {
		s.stop()
	}
	s.running.Wait()
	if s.conn != nil {
		s.conn.Close()
	}
	s.backend.Close()
	return nil
}
