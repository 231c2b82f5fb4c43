package embedded

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// startTimeout limits the start of the server, which needs some seconds to read several GiB.
	startTimeout = 2 * time.Minute
	// unlimitedServerStorage disables the server's own limit. The streams and Reserve have limits.
	unlimitedServerStorage = 1 << 60
	// syncInterval is how often data is written to the disk if Sync is false.
	syncInterval = 10 * time.Second
)

// Server is a NATS server in this process. Use it in this order: Start, Connect, create the streams, Attach, Run, Close.
type Server struct {
	cfg     Config
	options server.Options
	log     *serverLog
	disk    *diskGuard
	// committers is nil without Config.Sync.
	committers map[string]*committer
	caches     map[string]*blockCache
	damaged    []string
	// outage is set while the server is restarted after a failed write.
	outage atomic.Pointer[error]

	// Attach sets these.
	streams Streams
	index   *indexKeeper
	// changingRecords is held while the limits of the records are changed.
	changingRecords sync.Mutex

	mu      sync.Mutex
	running *server.Server
}

// Start checks the directory, and starts the server.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	cfg.applyDefaults()
	e := &Server{cfg: cfg, log: &serverLog{log: cfg.Log}, disk: &diskGuard{cfg: cfg}}
	e.committers = e.newCommitters()
	e.caches = map[string]*blockCache{cfg.Queue: {}, cfg.Records: {}, cfg.Letters: {}}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	if err := migrateDirectory(cfg.Dir, e.Files(cfg.Queue), cfg.ConsumerPrefix); err != nil {
		return nil, err
	}
	if err := e.checkMemory(); err != nil {
		return nil, err
	}
	markerPath := filepath.Join(cfg.Dir, InUseMarkerFile)
	_, err := os.Stat(markerPath)
	killed := err == nil
	if killed {
		if err := e.recoverFromKill(); err != nil {
			return nil, err
		}
	}
	e.damaged, err = e.repairBlocks(killed)
	if err != nil {
		return nil, err
	}
	e.options = server.Options{
		ServerName: cfg.Name, DontListen: true, NoSigs: true, NoLog: true,
		JetStream: true, StoreDir: cfg.Dir, JetStreamMaxStore: unlimitedServerStorage, JetStreamMaxMemory: 1 << 20,
		SyncAlways: cfg.Sync, SyncInterval: syncInterval,
		MaxPayload: int32(min(cfg.MaxPayload, 1<<30)),
		// The only client is this process. The server must not disconnect it for being slow.
		MaxPending: 1 << 32, WriteDeadline: time.Minute,
		// Most subjects are used once, and each fetch would search the whole cache twice.
		NoSublistCache: true,
		// Each function with queued calls has a consumer, and the default would allow 1,000.
		JetStreamLimits: server.JSLimitOpts{DefaultMaxConsumers: -1},

		Username: cfg.User, Password: cfg.Password,
	}
	if err := os.WriteFile(markerPath, nil, 0o600); err != nil {
		return nil, err
	}
	syncDirectories(cfg.Dir)
	if cfg.Listen != "" {
		if err := e.setListenAddress(cfg.Listen); err != nil {
			return nil, err
		}
	}
	if err := e.start(ctx); err != nil {
		e.stop()
		return nil, err
	}
	return e, nil
}

func (e *Server) setListenAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("address of the embedded NATS server: %w", err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return fmt.Errorf("address of the embedded NATS server: %q is not a port", port)
	}
	ip := net.ParseIP(host)
	if open := e.options.Username == ""; open && host != "localhost" && (ip == nil || !ip.IsLoopback()) {
		return fmt.Errorf("the embedded NATS server would be open to everybody at %s: set a user and a password, or use 127.0.0.1", address)
	}
	e.options.DontListen, e.options.Host, e.options.Port = false, host, int(number)
	if number == 0 {
		e.options.Port = server.RANDOM_PORT
	}
	return nil
}

// start starts the server and waits until it has read its directory.
func (e *Server) start(ctx context.Context) error {
	e.log.clear()
	options := e.options
	srv, err := server.NewServer(&options)
	if err != nil {
		return err
	}
	srv.SetLoggerV2(e.log, false, false, false)
	started := make(chan struct{})
	go func() { defer close(started); srv.Start() }()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	select {
	case <-started:
	case <-ctx.Done():
		srv.Shutdown()
		<-started
		return fmt.Errorf("read the directory: %w: %w", storage.ErrUnavailable, ctx.Err())
	}
	e.mu.Lock()
	e.running = srv
	e.mu.Unlock()
	if !srv.ReadyForConnections(requestTimeout) {
		return fmt.Errorf("the server did not start: %s", e.log.text())
	}
	if !srv.JetStreamEnabled() {
		return fmt.Errorf("the server cannot use the directory: %s; check its permissions and the free disk space", e.log.text())
	}
	return nil
}

// InUseMarkerFile exists while a server uses the directory. If it exists before a start, the previous server
// was killed, or could not write.
const InUseMarkerFile = "weir-store-in-use"

// Close stops the server and removes the InUseMarkerFile.
func (e *Server) Close() {
	e.stop()
	if e.commitAll() == nil && e.Outage() == nil {
		os.Remove(filepath.Join(e.cfg.Dir, InUseMarkerFile))
	}
	for _, c := range e.committers {
		c.setTail(nil)
	}
}

// server returns the running server, or nil.
func (e *Server) server() *server.Server {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.running
}

func (e *Server) stop() {
	e.mu.Lock()
	srv := e.running
	e.running = nil
	e.mu.Unlock()
	if srv != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
	}
}

// Connect connects a client within this process.
func (e *Server) Connect(options ...nats.Option) (*nats.Conn, error) {
	options = append(options, nats.InProcessServer(e))
	if e.cfg.User != "" {
		options = append(options, nats.UserInfo(e.cfg.User, e.cfg.Password))
	}
	conn, err := nats.Connect("", options...)
	if err != nil {
		return nil, fmt.Errorf("reach the server of the store: %w", err)
	}
	return conn, nil
}

// Attach sets the first limits of the streams. The methods that limit reads and writes require it.
func (e *Server) Attach(ctx context.Context, streams Streams) error {
	e.streams = streams
	e.index = &indexKeeper{server: e, excess: unlimitedMemory}
	e.takeOverStreams()
	return e.UpdateLimits(ctx)
}

// takeOverStreams must follow each start of the server, once the streams exist. Until then, the server syncs each message.
func (e *Server) takeOverStreams() {
	for stream, cache := range e.caches {
		store := natsfile.StoreOf(e.server(), stream)
		store.LimitBlockSize(e.blockSize())
		cache.attach(store)
		if c := e.committers[stream]; c != nil {
			c.setTail(natsfile.NewTail(e.Files(stream)))
			store.DeferSyncs()
		}
	}
}

// Run keeps the server running and its limits up to date, until ctx ends.
func (e *Server) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { e.restartAfterWriteFailures(ctx) })
	tasks.Go(func() { e.index.run(ctx) })
	tasks.Wait()
}

// InProcessConn connects to the current server.
func (e *Server) InProcessConn() (net.Conn, error) {
	srv := e.server()
	if srv == nil {
		return nil, storage.ErrUnavailable
	}
	return srv.InProcessConn()
}
