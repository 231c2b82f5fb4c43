package main_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// crashPointVariable is an environment variable that makes weir kill itself or another
// process at a certain step. It contains the path of a file with a crashPoint. weir removes
// the file before it kills the process.
const crashPointVariable = "CRASH_POINT"

type crashPoint struct {
	// weir kills the process when it reaches Step for the N-th time.
	Step string
	N    int
	// Victim is the process to kill: weir, the process Pid, or the pod or handler of the
	// last entry in RequestLog. Serial distinguishes successive crashPoints.
	Victim     string
	Pid        int
	RequestLog requestLog
	Serial     int
}

const (
	victimWeir    = "weir"
	victimNats    = "nats"
	victimPod     = "pod"
	victimHandler = "handler"
)

// storeSteps are the steps of a call in their order. Callbacks have their own steps.
var storeSteps = []string{
	"before put", "after put", // followed by the response with status 202
	"after fetch",
	"before save", "after save", // of the result, or of the time of the next attempt
	"before ack", "after ack",
	"before retry", "after retry",
	"before dead letter", "after dead letter",
	"before callback put", "after callback put", "after callback fetch", "before callback ack", "after callback ack",
}

// wrapStore adds crash points to the store of weir if it was started with
// crashPointVariable.
func wrapStore(s storage.Store) storage.Store {
	path := os.Getenv(crashPointVariable)
	if path == "" {
		return s
	}
	return &crashingStore{Store: s, path: path}
}

type crashingStore struct {
	storage.Store
	path string

	mu     sync.Mutex
	serial int
	count  int
}

// reach kills the victim if this is the step of the current crashPoint.
func (s *crashingStore) reach(step string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text, err := os.ReadFile(s.path)
	var point crashPoint
	if err != nil || json.Unmarshal(text, &point) != nil || point.Step != step {
		return
	}
	if point.Serial != s.serial {
		s.serial, s.count = point.Serial, 0
	}
	if s.count++; s.count < point.N {
		return
	}
	_ = os.Remove(s.path)
	switch point.Victim {
	case victimWeir:
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	case victimNats:
		_ = syscall.Kill(point.Pid, syscall.SIGKILL)
	default:
		all := point.RequestLog.readFrom(point.RequestLog.size() - 4096)
		if len(all) == 0 {
			return
		}
		last := all[len(all)-1]
		pid := last.Pid
		if point.Victim == victimPod {
			pid = last.Parent
		}
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

func stepOf(step string, lane storage.Lane) string {
	if lane == storage.CallbackLane {
		return "callback " + step
	}
	return step
}

func (s *crashingStore) Put(ctx context.Context, lane storage.Lane, data []byte, key string) (uint64, bool, error) {
	s.reach("before " + stepOf("put", lane))
	defer s.reach("after " + stepOf("put", lane))
	return s.Store.Put(ctx, lane, data, key)
}

func (s *crashingStore) PutOnce(ctx context.Context, lane storage.Lane, call []byte, nonce storage.Nonce, ahead storage.Ahead) (uint64, bool, error) {
	s.reach("before put")
	defer s.reach("after put")
	return s.Store.PutOnce(ctx, lane, call, nonce, ahead)
}

func (s *crashingStore) FetchWithin(ctx context.Context, lane storage.Lane, n, maxBytes int, wait time.Duration) ([]storage.Delivery, error) {
	all, err := s.Store.FetchWithin(ctx, lane, n, maxBytes, wait)
	for i := range all {
		all[i] = &crashingDelivery{all[i], s}
		s.reach("after " + stepOf("fetch", lane))
	}
	return all, err
}

func (s *crashingStore) Save(ctx context.Context, id storage.ID, record []byte, keep time.Duration) error {
	s.reach("before save")
	defer s.reach("after save")
	return s.Store.Save(ctx, id, record, keep)
}

func (s *crashingStore) SaveAll(ctx context.Context, records []storage.EncodedRecord, keep time.Duration) error {
	s.reach("before save")
	defer s.reach("after save")
	return s.Store.SaveAll(ctx, records, keep)
}

func (s *crashingStore) AckAll(ctx context.Context, deliveries []storage.Delivery) error {
	own := make([]storage.Delivery, len(deliveries))
	for i, d := range deliveries {
		own[i] = d.(*crashingDelivery).Delivery
	}
	s.reach("before ack")
	defer s.reach("after ack")
	return s.Store.AckAll(ctx, own)
}

func (s *crashingStore) SaveUnlessEnded(ctx context.Context, id storage.ID, data []byte, keep time.Duration, ended func([]byte) bool) error {
	s.reach("before save")
	defer s.reach("after save")
	return s.Store.SaveUnlessEnded(ctx, id, data, keep, ended)
}

func (s *crashingStore) AddDeadLetter(ctx context.Context, lane storage.Lane, id storage.ID, letter []byte) error {
	s.reach("before dead letter")
	defer s.reach("after dead letter")
	return s.Store.AddDeadLetter(ctx, lane, id, letter)
}

type crashingDelivery struct {
	storage.Delivery
	s *crashingStore
}

func (d *crashingDelivery) Ack(ctx context.Context) error {
	lane := d.Item().Lane
	d.s.reach("before " + stepOf("ack", lane))
	defer d.s.reach("after " + stepOf("ack", lane))
	return d.Delivery.Ack(ctx)
}

func (d *crashingDelivery) Retry(ctx context.Context, delay time.Duration) error {
	lane := d.Item().Lane
	d.s.reach("before " + stepOf("retry", lane))
	defer d.s.reach("after " + stepOf("retry", lane))
	return d.Delivery.Retry(ctx, delay)
}

// crasher sets the crash points of weir.
type crasher struct {
	t      testing.TB
	path   string
	serial int
}

// newCrasher must be called before p is started.
func newCrasher(t testing.TB, p *program) *crasher {
	t.Helper()
	c := &crasher{t: t, path: filepath.Join(p.Dir, "crash-point")}
	p.Env = append(p.Env, crashPointVariable+"="+c.path)
	return c
}

// at sets a crash point, and waits until weir has reached it. N is random.
func (c *crasher) at(point crashPoint) {
	c.t.Helper()
	c.serial++
	point.Serial, point.N = c.serial, 1+rand.IntN(4)
	text, err := json.Marshal(point)
	if err == nil {
		err = os.WriteFile(c.path+".new", text, 0o644)
	}
	if err == nil {
		err = os.Rename(c.path+".new", c.path)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	programtest.Eventually(c.t, fmt.Sprintf("weir has reached step %q %d times", point.Step, point.N), func() bool {
		_, err := os.Stat(c.path)
		return os.IsNotExist(err)
	})
}
