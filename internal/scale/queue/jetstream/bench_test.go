package jetstream

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// benchStore uses the directory for temporary files. On a tmpfs, Sync has no effect.
func benchStore(b *testing.B, fsync bool) *Store {
	return open(b, Config{Dir: b.TempDir(), Sync: fsync, MaxLane: 1 << 40, MaxBytes: 1 << 40})
}

func laneNames(n int) []storage.Lane {
	lanes := make([]storage.Lane, n)
	for i := range lanes {
		lanes[i] = storage.LaneOf(function.Ref{Namespace: "default", Name: fmt.Sprintf("function-%d", i)})
	}
	return lanes
}

// fill puts n items of 1 KiB from 64 goroutines.
func fill(b *testing.B, s *Store, n int, lanes ...storage.Lane) {
	data := make([]byte, 1<<10)
	var next atomic.Int64
	var group sync.WaitGroup
	for range 64 {
		group.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				if _, _, err := s.Put(context.Background(), lanes[i%len(lanes)], data, ""); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
}

func BenchmarkPut(b *testing.B) {
	for _, fsync := range []bool{false, true} {
		b.Run(fmt.Sprintf("sync=%v", fsync), func(b *testing.B) {
			s := benchStore(b, fsync)
			b.ResetTimer()
			fill(b, s, b.N, laneNames(10)...)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "puts/s")
		})
	}
}

// BenchmarkPutAt1000 measures how long Put takes at 1,000 calls a second.
func BenchmarkPutAt1000(b *testing.B) {
	for _, fsync := range []bool{false, true} {
		b.Run(fmt.Sprintf("sync=%v", fsync), func(b *testing.B) {
			s := benchStore(b, fsync)
			data := make([]byte, 1<<10)
			durations := make([]time.Duration, b.N)
			var group sync.WaitGroup
			b.ResetTimer()
			start := time.Now()
			for i := range b.N {
				time.Sleep(time.Until(start.Add(time.Duration(i) * time.Millisecond)))
				group.Go(func() {
					planned := start.Add(time.Duration(i) * time.Millisecond)
					if _, _, err := s.Put(context.Background(), lane, data, ""); err != nil {
						b.Error(err)
					}
					durations[i] = time.Since(planned)
				})
			}
			group.Wait()
			slices.Sort(durations)
			b.ReportMetric(float64(durations[len(durations)/2].Microseconds())/1000, "ms-p50")
			b.ReportMetric(float64(durations[len(durations)*99/100].Microseconds())/1000, "ms-p99")
		})
	}
}

func BenchmarkFetchAck(b *testing.B) {
	for _, c := range []struct{ lanes, workers, batch int }{{1, 1, 1}, {1, 8, 1}, {1, 8, 10}, {10, 10, 10}} {
		b.Run(fmt.Sprintf("lanes=%d/workers=%d/batch=%d", c.lanes, c.workers, c.batch), func(b *testing.B) {
			s := benchStore(b, false)
			lanes := laneNames(c.lanes)
			fill(b, s, b.N, lanes...)
			b.ResetTimer()
			var remaining atomic.Int64
			remaining.Store(int64(b.N))
			var group sync.WaitGroup
			for w := range c.workers {
				group.Go(func() {
					for remaining.Load() > 0 {
						all, err := s.Fetch(context.Background(), lanes[w%len(lanes)], c.batch, 100*time.Millisecond)
						if err != nil {
							b.Error(err)
							return
						}
						var acks sync.WaitGroup
						for _, d := range all {
							acks.Go(func() {
								if err := d.Ack(context.Background()); err != nil {
									b.Error(err)
								}
							})
						}
						acks.Wait()
						remaining.Add(-int64(len(all)))
					}
				})
			}
			group.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "items/s")
		})
	}
}

// BenchmarkMillion measures the memory and time for 1,000,000 queued calls. Use -benchtime=1x.
func BenchmarkMillion(b *testing.B) {
	const items = 1_000_000
	for _, lanes := range []int{1, 1_000} {
		b.Run(fmt.Sprintf("lanes=%d", lanes), func(b *testing.B) {
			dir := b.TempDir()
			cfg := Config{Dir: dir, MaxLane: 1 << 40, MaxBytes: 1 << 40}
			s := open(b, cfg)
			all := laneNames(lanes)
			var group sync.WaitGroup
			start := time.Now()
			fill(b, s, items, all...)
			b.ReportMetric(items/time.Since(start).Seconds(), "puts/s")
			logMemory(b, "put")
			if _, err := s.Backlogs(b.Context()); err != nil { // weir does this every second
				b.Fatal(err)
			}
			var succeeded atomic.Int64
			for range 100 {
				group.Go(func() {
					for range 10 {
						if _, err := s.Get(b.Context(), 1+rand.Uint64N(items)); err == nil {
							succeeded.Add(1)
						} else if !errors.Is(err, storage.ErrUnavailable) {
							b.Error(err)
						}
					}
				})
			}
			group.Wait()
			b.ReportMetric(float64(succeeded.Load()), "gets-of-1000")
			logMemory(b, "gets")
			start = time.Now()
			if got, err := s.Backlogs(b.Context()); err != nil || len(got) != lanes {
				b.Fatal(len(got), err)
			}
			b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms/backlogs")
			start = time.Now()
			for w := range 16 {
				group.Go(func() {
					for i := w; i < max(lanes, 1000); i += 16 {
						got, err := s.Fetch(b.Context(), all[i%lanes], 5, time.Second)
						if err != nil || len(got) == 0 {
							b.Errorf("fetch: got %d items, %v", len(got), err)
							return
						}
						for _, d := range got {
							d.Ack(b.Context())
						}
					}
				})
			}
			group.Wait()
			b.ReportMetric(float64(time.Since(start).Milliseconds())/float64(max(lanes, 1000)), "ms/fetch+acks")
			logMemory(b, "fetches")
			start = time.Now()
			if _, err := s.Backlogs(b.Context()); err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms/backlogs-consumers")
			s.Close()
			start = time.Now()
			s = open(b, cfg)
			b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms/open")
		})
	}
}

// logMemory logs the resident memory and the live heap.
func logMemory(b *testing.B, step string) {
	rss := residentMemory(b)
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	debug.FreeOSMemory()
	b.Logf("%s: resident %d MiB, live heap %d MiB, resident after FreeOSMemory %d MiB", step, rss>>20, m.HeapAlloc>>20, residentMemory(b)>>20)
}

func residentMemory(b *testing.B) int64 {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		b.Skip(err)
	}
	_, after, _ := strings.Cut(string(status), "VmRSS:")
	kib, err := strconv.ParseInt(strings.Fields(after)[0], 10, 64)
	if err != nil {
		b.Fatal(err)
	}
	return kib << 10
}
