package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"time"
)

// The case "async retries": a function writes each record to a database that has a limit or an outage.
const (
	recordTime = 250 * time.Millisecond
	// poolConnections is the limit of the database, and the fixed weir/async-concurrency.
	poolConnections = 10
	// The outage begins when outageAfter records are stored. It stands for ten minutes, because the waits of
	// recordsStack are a twentieth of the defaults.
	outageAfter = 100
	outageTime  = 30 * time.Second
	// recordsTimeout exceeds the time for which weir waits in an outage, plus that of all attempts.
	recordsTimeout = 3 * time.Minute
)

// recordLoad is a dataset, and what is wrong with the database.
type recordLoad struct {
	name        string
	records     int
	connections int // 0 is no limit
	outage      time.Duration
}

var recordLoads = []recordLoad{
	{name: "pool", records: 1600, connections: poolConnections},
	{name: "outage", records: 600, outage: outageTime},
}

// recordsStack has a function with 32 slots, which passes its calls on to the database.
func recordsStack(s settings, database string, concurrency int) string {
	return fmt.Sprintf(`functions:
  records:
    fprocess: %s role reverseproxy 127.0.0.1:$PORT %s
    environment: {mode: http, max_inflight: 8}
    annotations: {weir/min: "4", weir/max: "4", weir/retry-min-wait: 500ms, weir/retry-max-wait: 6s, weir/async-concurrency: "%d"}
`, s.self, database, concurrency)
}

// database takes recordTime for a record. It rejects one at once if it is full or down.
type database struct {
	load recordLoad

	mu                     sync.Mutex
	attempts, open, stored int
	downUntil              time.Time
}

func (d *database) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		return // a readiness check
	}
	_, _ = io.Copy(io.Discard, r.Body)
	status := d.connect(time.Now())
	if status == http.StatusOK {
		time.Sleep(recordTime)
		d.commit(time.Now())
	}
	w.WriteHeader(status)
}

// connect returns the status of an attempt. After a 200, commit must follow.
func (d *database) connect(now time.Time) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.attempts++
	switch {
	case now.Before(d.downUntil):
		return http.StatusServiceUnavailable
	case d.load.connections > 0 && d.open == d.load.connections:
		return http.StatusTooManyRequests
	}
	d.open++
	return http.StatusOK
}

func (d *database) commit(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open--
	d.stored++
	if d.stored == outageAfter {
		d.downUntil = now.Add(d.load.outage)
	}
}

func (d *database) attemptsPerRecord() float64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return float64(d.attempts) / float64(d.load.records)
}

type recordsResult struct {
	dead, attemptsPerRecord float64
	took                    time.Duration // from the first call until all have ended
}

// asyncRetries runs each load without and with a fixed weir/async-concurrency.
func asyncRetries(ctx context.Context, s settings, r *report) error {
	rows := [][]string{{"load", "records", "weir/async-concurrency", "dead letters", "attempts per record", "seconds"}}
	dead := 0.0
	for _, load := range recordLoads {
		for _, concurrency := range []int{0, poolConnections} {
			x, err := s.storeRecords(ctx, load, concurrency)
			if err != nil {
				return fmt.Errorf("%s with weir/async-concurrency=%d: %w", load.name, concurrency, err)
			}
			dead += x.dead
			rows = append(rows, []string{load.name, strconv.Itoa(load.records), strconv.Itoa(concurrency),
				fmt.Sprintf("%.0f", x.dead), fmt.Sprintf("%.2f", x.attemptsPerRecord), fmt.Sprintf("%.1f", x.took.Seconds())})
		}
	}
	r.addTable(rows)
	r.addRequirement("dead letters of all loads", "0", fmt.Sprintf("%.0f", dead), dead == 0)
	return nil
}

func (s settings) storeRecords(ctx context.Context, load recordLoad, concurrency int) (x recordsResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, recordsTimeout)
	defer cancel()
	db := &database{load: load}
	dbServer := httptest.NewServer(db)
	defer dbServer.Close()
	async, err := s.newAsyncWeir(recordsStack(s, dbServer.Listener.Addr().String(), concurrency))
	if err != nil {
		return x, err
	}
	weir, err := async.start(ctx)
	if err != nil {
		return x, err
	}
	defer weir.stop()
	if err := waitForStatus(ctx, weir.addr, "/function/records/", isOK); err != nil {
		return x, err
	}
	began := time.Now()
	if _, err := submitCalls(ctx, weir.addr, "/async-function/records/", load.records); err != nil {
		return x, err
	}
	if err := waitForCalls(ctx, weir, float64(load.records)); err != nil {
		return x, err
	}
	x.took, x.attemptsPerRecord = time.Since(began), db.attemptsPerRecord()
	x.dead, err = weir.metric("weir_async_dead_letters_total")
	return x, err
}
