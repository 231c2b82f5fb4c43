package queue_test

import (
	"cmp"
	"encoding/binary"
	"flag"
	"hash/fnv"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// These tests send datasets through the queue with the default waits, on a virtual clock.

var jitterSeed = flag.Uint64("jitter-seed", 1, "the seed of the waits between the attempts of a dataset's records")

// attempt is what a backend knows about a request.
type attempt struct {
	record, earlier int
	requests        int           // the earlier ones, including the repetitions of a last attempt
	age             time.Duration // of the dataset
}

// chance returns a number in [0,1) that is the same in each run.
func (a attempt) chance() float64 {
	h := fnv.New64a()
	h.Write([]byte(strconv.Itoa(a.record*7919+a.earlier*104729) + " is hashed"))
	return float64(h.Sum64()%1000) / 1000
}

// jitter returns the random number in [0,1) for the wait after this attempt.
func (a attempt) jitter() float64 {
	var seed [32]byte
	for i, n := range []uint64{*jitterSeed, uint64(a.record), uint64(a.requests)} {
		binary.LittleEndian.PutUint64(seed[8*i:], n)
	}
	return rand.New(rand.NewChaCha8(seed)).Float64()
}

// A backend reports whether it accepts an attempt, which then takes up to callTime. Otherwise the attempt fails at once.
// It may have state, so it serves only one run.
type backend func(a attempt) (accepted bool)

const callTime = 500 * time.Millisecond

func downBetween(from, to time.Duration) backend {
	return func(a attempt) bool { return a.age < from || a.age >= to }
}

// pool accepts size attempts at once, until the dataset has that age.
func pool(size int, until time.Duration) backend { return slowPool(size, callTime, until) }

// slowPool is a pool for a dataset with that callTime.
func slowPool(size int, callTime, until time.Duration) backend {
	free := make([]time.Duration, size)
	return func(a attempt) bool {
		for i := range free {
			if free[i] <= a.age {
				free[i] = a.age + callTime
				return true
			}
		}
		return a.age >= until
	}
}

// quota accepts n attempts in each period.
func quota(n int, period time.Duration) backend {
	used := map[time.Duration]int{}
	return func(a attempt) bool {
		used[a.age/period]++
		return used[a.age/period] <= n
	}
}

// leakyBucket accepts an attempt in each interval, and saves up for a burst, as nginx's limit_req does.
func leakyBucket(interval time.Duration, burst int) backend {
	var emptyAt time.Duration
	return func(a attempt) bool {
		if emptyAt-a.age > time.Duration(burst)*interval {
			return false
		}
		emptyAt = max(emptyAt, a.age) + interval
		return true
	}
}

// imposedAt accepts all attempts until the dataset has that age.
func imposedAt(age time.Duration, limit backend) backend {
	return func(a attempt) bool { return a.age < age || limit(a) }
}

func both(a, b backend) backend { return func(at attempt) bool { return a(at) && b(at) } }

type dataset struct {
	records, slots   int
	interval         time.Duration // between two records
	trickle          int           // more records, which follow the others every two seconds
	attempts         int           // weir/retry-attempts, by default 10
	instances        int
	backend          backend
	callTime         time.Duration // if it is not the usual one
	status           int           // of a failure, by default 503
	retryAfterStatus int           // if it is set, a failure has this status and Retry-After
	// These are the bounds: for the time of the last success, the time until all calls have ended, the dead letters, and
	// the attempts for each record.
	goodWithin, allWithin time.Duration
	dead                  int
	perRecord             float64
}

// datasetRun is a dataset on its way.
type datasetRun struct {
	dataset
	env   *testEnv
	weirs []*instance
	log   programtest.Log
	ids   []storage.ID
	began time.Time
	loads atomic.Int64

	mu       sync.Mutex
	good     map[int]bool
	requests map[int]int
	attempts int
	lastGood time.Duration
	// failures has the failed attempts, by the age at which they end.
	failures map[time.Duration]attempt
}

func defaultRetries(attempts int) func(*function.Spec) {
	return func(s *function.Spec) {
		s.Retry = function.RetryPolicy{Attempts: attempts, Codes: []int{429, 503}, MinWait: 10 * time.Second, MaxWait: 2 * time.Minute, Jitter: function.FullJitter}
	}
}

func (d dataset) start(env *testEnv) *datasetRun {
	r := &datasetRun{dataset: d, env: env, began: time.Now(), good: map[int]bool{}, requests: map[int]int{}, failures: map[time.Duration]attempt{}}
	env.random = r.jitter
	env.instances = max(1, d.instances)
	env.failBefore = func(method string, _ storage.Lane) error {
		if method == "Load" {
			r.loads.Add(1)
		}
		return nil
	}
	env.putFunction(fn, cmp.Or(d.slots, 8), defaultRetries(cmp.Or(d.attempts, 10))).respond = r.respond
	for rank := range env.instances {
		r.weirs = append(r.weirs, r.startWeir(rank))
	}
	r.records += d.trickle
	for i := range r.records {
		if i >= d.records {
			time.Sleep(2 * time.Second)
		}
		r.ids = append(r.ids, r.weirs[0].submit(fn, func(m *storage.Message) { m.Path = "/" + strconv.Itoa(i) }))
		time.Sleep(d.interval)
	}
	return r
}

func (r *datasetRun) startWeir(rank int) *instance {
	return r.env.start(rank, func(c *queue.Config) { c.Log = slog.New(slog.NewTextHandler(&r.log, nil)) })
}

func (r *datasetRun) respond(req *http.Request) queue.Response {
	record, _ := strconv.Atoi(req.RequestURI[1:])
	earlier, _ := strconv.Atoi(req.Header.Get("X-Retry"))
	r.mu.Lock()
	r.attempts++
	a := attempt{record, earlier, r.requests[record], time.Since(r.began)}
	r.requests[record]++
	accepted := r.backend(a)
	r.mu.Unlock()
	if !accepted {
		r.sleepUntil(r.scheduleFailure(a))
		if r.retryAfterStatus != 0 {
			return queue.Response{Status: r.retryAfterStatus, Header: http.Header{"Retry-After": {"10"}}}
		}
		return queue.Response{Status: cmp.Or(r.status, 503)}
	}
	time.Sleep(cmp.Or(r.callTime, callTime) - time.Duration(record%8)*30*time.Millisecond) // so that some end after many failures
	r.mu.Lock()
	defer r.mu.Unlock()
	r.good[record], r.lastGood = true, time.Since(r.began)
	return queue.Response{Status: 200}
}

// scheduleFailure returns the age at which a failed attempt ends. No other one ends in the same nanosecond.
func (r *datasetRun) scheduleFailure(a attempt) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	for end := a.age + 2*time.Millisecond; ; end++ {
		if _, taken := r.failures[end]; !taken {
			r.failures[end] = a
			return end
		}
	}
}

// jitter returns that of the attempt that has just failed. With one sequence of numbers for all records, the order of
// goroutines would decide which record gets which wait.
func (r *datasetRun) jitter() float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failures[time.Since(r.began)].jitter()
}

func (r *datasetRun) sleepUntil(age time.Duration) { time.Sleep(age - time.Since(r.began)) }

// finish waits for the end of all calls, and checks the bounds.
func (r *datasetRun) finish() {
	t := r.env.t
	t.Helper()
	for r.env.memory.Items() > 0 && time.Since(r.began) < 2*time.Hour {
		time.Sleep(time.Second)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all, dead, perRecord := time.Since(r.began), r.records-len(r.good), float64(r.attempts)/float64(r.records)
	t.Logf("last success after %v, end after %v, %d dead, %.2f attempts for each", r.lastGood.Round(time.Second), all.Round(time.Second), dead, perRecord)
	allWithin, maxPerRecord := cmp.Or(r.allWithin, r.goodWithin+2*time.Second), cmp.Or(r.perRecord, 10)
	if r.lastGood > r.goodWithin || all > allWithin || dead > r.dead || perRecord > maxPerRecord {
		t.Errorf("the bounds are %v, %v, %d dead, %.2f attempts for each", r.goodWithin, allWithin, r.dead, maxPerRecord)
	}
}

// runDatasets runs each dataset once.
func runDatasets(t *testing.T, all map[string]dataset) {
	for name, d := range all {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runTest(t, queuetest.Config{}, func(env *testEnv) { d.start(env).finish() })
		})
	}
}

const (
	second  = time.Second
	minute  = time.Minute
	forever = 1000 * time.Hour
)

//test:simulation
//test:slow
func TestLimitsAndOutagesCostNoRecords(t *testing.T) {
	runDatasets(t, map[string]dataset{
		"pool":                {records: 2000, slots: 40, backend: pool(5, forever), goodWithin: 7 * minute, perRecord: 3},
		"pool, two instances": {records: 2000, slots: 40, instances: 2, backend: pool(5, forever), goodWithin: 7 * minute, perRecord: 3.5},
		"pool of one":         {records: 600, slots: 40, backend: pool(1, forever), goodWithin: 15 * minute, perRecord: 3.5},
		"pool that is lifted": {records: 2000, slots: 40, backend: pool(2, minute), goodWithin: 4 * minute, perRecord: 3},
		"quota per second":    {records: 2000, slots: 40, backend: quota(10, second), goodWithin: 7 * minute, perRecord: 3},
		"quota, and a trickle beside it": {records: 2000, slots: 40, trickle: 200, backend: func(limited backend) backend {
			return func(a attempt) bool { return a.record >= 2000 || limited(a) }
		}(quota(5, second)), goodWithin: 12 * minute, perRecord: 3.5},
		"large quota per second": {records: 3000, slots: 200, backend: quota(100, second), goodWithin: 3 * minute, perRecord: 3},
		"quota per minute":       {records: 300, slots: 40, backend: quota(60, minute), goodWithin: 7 * minute, perRecord: 4},
		"quota for ten minutes":  {records: 600, slots: 40, backend: quota(60, minute), goodWithin: 14 * minute, perRecord: 5},
		"small quota":            {records: 300, slots: 40, backend: quota(15, minute), goodWithin: 25 * minute, perRecord: 16},
		"quota for an hour":      {records: 900, slots: 40, backend: both(downBetween(0, 30*second), quota(15, minute)), goodWithin: 80 * minute, perRecord: 30},
		"quota that is used up":  {records: 600, slots: 40, backend: both(downBetween(0, 30*second), quota(60, minute)), goodWithin: 14 * minute},
		"429 from the start":     {records: 200, status: 429, backend: downBetween(0, 19*minute), goodWithin: 22 * minute, perRecord: 16},
		"pool that is imposed":   {records: 1500, slots: 24, callTime: 5 * second, backend: imposedAt(160*second, slowPool(5, 5*second, forever)), goodWithin: 22 * minute, perRecord: 2.8},
		"pool for long calls":    {records: 200, slots: 24, callTime: 40 * second, backend: imposedAt(30*second, slowPool(6, 40*second, forever)), goodWithin: 30 * minute, perRecord: 3.5},
		"outage":                 {records: 600, backend: downBetween(3*second, 10*minute), goodWithin: 13 * minute, perRecord: 3.5},
		"outage, two instances":  {records: 600, instances: 2, backend: downBetween(3*second, 10*minute), goodWithin: 13 * minute, perRecord: 4},
		"outage of 19 minutes":   {records: 300, backend: downBetween(3*second, 19*minute), goodWithin: 22 * minute},
		"outage, few records":    {records: 50, backend: downBetween(second, 15*minute), goodWithin: 21 * minute},
		"outage, three attempts": {records: 600, attempts: 3, backend: downBetween(3*second, 5*minute), goodWithin: 8 * minute, dead: 15}, // two random waits may end within a second
		"outage in a stream":     {records: 600, interval: second, backend: downBetween(30*second, 15*minute), goodWithin: 18 * minute, perRecord: 4},
		"outage of a pool":       {records: 1000, slots: 40, backend: both(downBetween(30*second, 10*minute), pool(5, forever)), goodWithin: 16 * minute, perRecord: 4},
		"two outages":            {records: 1000, backend: both(downBetween(3*second, 5*minute), downBetween(320*second, 15*minute)), goodWithin: 18 * minute},
	})
}

// Until its last attempt, a call returns as often as the function asks, so these need many attempts.
//
//test:simulation
//test:slow
func TestLimitsWithRetryAfterCostNoRecords(t *testing.T) {
	runDatasets(t, map[string]dataset{
		"rate":                  {records: 300, retryAfterStatus: 503, backend: leakyBucket(second/2, 0), goodWithin: 14 * minute, perRecord: 16},
		"rate with a burst":     {records: 300, slots: 40, retryAfterStatus: 503, backend: leakyBucket(second/2, 9), goodWithin: 8 * minute, perRecord: 16},
		"a few too many":        {records: 130, slots: 40, retryAfterStatus: 503, backend: leakyBucket(second/2, 9), goodWithin: 6 * minute, perRecord: 16},
		"pool":                  {records: 600, slots: 40, retryAfterStatus: 503, backend: pool(5, forever), goodWithin: 7 * minute, perRecord: 16},
		"imposed":               {records: 1000, slots: 40, retryAfterStatus: 503, backend: imposedAt(5*second, pool(5, forever)), goodWithin: 7 * minute, perRecord: 7},
		"two instances":         {records: 600, slots: 40, instances: 2, retryAfterStatus: 503, backend: pool(5, forever), goodWithin: 7 * minute, perRecord: 16},
		"quota per minute":      {records: 600, slots: 40, retryAfterStatus: 503, backend: quota(60, minute), goodWithin: 18 * minute, perRecord: 16},
		"long calls":            {records: 200, slots: 24, callTime: 40 * second, retryAfterStatus: 503, backend: slowPool(6, 40*second, forever), goodWithin: 40 * minute, perRecord: 16},
		"many":                  {records: 1200, slots: 40, retryAfterStatus: 503, backend: leakyBucket(second/2, 9), goodWithin: 14 * minute, perRecord: 16},
		"outage":                {records: 200, retryAfterStatus: 503, backend: downBetween(3*second, 19*minute), goodWithin: 22 * minute, perRecord: 16},
		"outage, two instances": {records: 200, instances: 2, retryAfterStatus: 503, backend: downBetween(3*second, 10*minute), goodWithin: 13 * minute, perRecord: 16},
		"outage in a stream":    {records: 300, interval: 2 * second, retryAfterStatus: 503, backend: downBetween(30*second, 12*minute), goodWithin: 15 * minute, perRecord: 16},
		"down from the start":   {records: 200, retryAfterStatus: 503, backend: both(downBetween(0, 10*minute), quota(60, minute)), goodWithin: 20 * minute, perRecord: 16},
		"imposed, with 429":     {records: 1000, slots: 40, retryAfterStatus: 429, backend: imposedAt(5*second, pool(5, forever)), goodWithin: 7 * minute, perRecord: 7},
	})
}

// The bounds are those of retries without a pacer. Every tenth call succeeds at once.
//
//test:simulation
//test:slow
func TestPollingWithRetryAfterIsNotSlowed(t *testing.T) {
	all := map[string]dataset{
		"two polls":                          {backend: func(a attempt) bool { return a.earlier >= 2 }, goodWithin: 55 * second},
		"nine polls":                         {backend: func(a attempt) bool { return a.earlier >= 9 }, goodWithin: 125 * second},
		"one to seven polls":                 {backend: func(a attempt) bool { return a.earlier > a.record%7 }, goodWithin: 85 * second},
		"up to the last attempt":             {interval: second / 5, backend: func(a attempt) bool { return a.earlier > a.record%9 }, goodWithin: 215 * second},
		"a stream":                           {interval: second / 5, backend: func(a attempt) bool { return a.earlier > a.record%7 }, goodWithin: 195 * second},
		"up to 23 polls":                     {attempts: 30, backend: func(a attempt) bool { return a.earlier > a.record%23 }, goodWithin: 245 * second, perRecord: 12},
		"polls until ready":                  {backend: func(a attempt) bool { return a.age > time.Duration(a.record%70)*second }, goodWithin: 85 * second},
		"five are never ready, and one late": {backend: func(a attempt) bool { return a.record%120 != 3 && (a.record != 7 || a.earlier >= 4) }, dead: 5, goodWithin: 50 * second, allWithin: 125 * second},
		"some are never ready":               {backend: func(a attempt) bool { return a.record%10 != 3 && a.earlier > a.record%3 }, dead: 60, goodWithin: 50 * second, allWithin: 110 * second},
	}
	for name, d := range all {
		polled := d.backend
		d.records, d.retryAfterStatus, d.backend = 600, 503, func(a attempt) bool { return a.record%10 == 9 || polled(a) }
		all[name] = d
	}
	runDatasets(t, all)
}

// The bounds are those of retries without a pacer, and of the longest backoff, which adds up to 750 s.
//
//test:simulation
//test:slow
func TestFailuresOfTheCallsThemselvesAreNotSlowed(t *testing.T) {
	const backoff = 13 * minute
	polls := func(n int) backend { return func(a attempt) bool { return a.earlier >= n || a.record%10 == 9 } }
	runDatasets(t, map[string]dataset{
		"never worked":      {records: 300, backend: func(attempt) bool { return false }, dead: 300, allWithin: backoff},
		"bad records":       {records: 600, backend: func(a attempt) bool { return a.record%5 != 3 }, dead: 120, goodWithin: 35 * second, allWithin: backoff},
		"half are bad":      {records: 600, backend: func(a attempt) bool { return a.record%2 == 0 }, dead: 300, goodWithin: 25 * second, allWithin: backoff},
		"a run of them":     {records: 600, backend: func(a attempt) bool { return a.record < 40 || a.record >= 440 }, dead: 400, goodWithin: 20 * second, allWithin: backoff},
		"bad and flaky":     {records: 600, backend: func(a attempt) bool { return a.record%5 != 3 && a.chance() > .03 }, dead: 120, goodWithin: 90 * second, allWithin: backoff},
		"flaky":             {records: 1000, backend: func(a attempt) bool { return a.chance() > .3 }, goodWithin: backoff},
		"half are flaky":    {records: 1000, backend: func(a attempt) bool { return a.chance() > .5 }, dead: 3, goodWithin: backoff},
		"two polls":         {records: 600, backend: polls(2), goodWithin: 65 * second},
		"five polls":        {records: 600, interval: 10 * time.Millisecond, backend: polls(5), goodWithin: 5 * minute}, // in order, because eight failures after the last success are an Outage
		"one to five polls": {records: 600, backend: func(a attempt) bool { return a.earlier > a.record%5 }, goodWithin: 5 * minute},
		"polls until ready": {records: 600, backend: func(a attempt) bool { return a.age > time.Duration(a.record%60)*second }, goodWithin: 4 * minute},
		"a short outage":    {records: 600, backend: downBetween(3*second, 6*second), goodWithin: 75 * second},
		"a stream of bad and flaky ones": {records: 2000, interval: 300 * time.Millisecond, backend: func(a attempt) bool { return a.record%2 == 0 && a.chance() > .3 },
			dead: 1000, goodWithin: 16 * minute, allWithin: 16*minute + backoff},
		// Only this one waits for the patience.
		"breaks for good": {records: 300, backend: downBetween(3*second, forever), dead: 300, goodWithin: 4 * second, allWithin: 20*minute + backoff},
	})
}

//test:slow
func TestOutageOutlastsARestart(t *testing.T) {
	for name, stop := range map[string]func(*instance){"stop": (*instance).stop, "kill": (*instance).kill} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				r := dataset{records: 200, backend: downBetween(3*second, 18*minute), goodWithin: 21 * minute}.start(env)
				r.sleepUntil(2 * minute)
				stop(r.weirs[0])
				r.startWeir(0)
				r.finish()
			})
		})
	}
}

//test:slow
func TestHeldRetriesCostLittleAndAreVisible(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		const end = 15 * minute
		r := dataset{records: 1000, instances: 2, backend: downBetween(3*second, end), goodWithin: end + 3*minute}.start(env)
		r.sleepUntil(end - minute)
		for _, weir := range r.weirs {
			got := weir.Retries(fn)
			if got.Slowed != retry.Outage || got.LastStatus != 503 || got.Waiting < 920 || got.Waiting > 960 || got.PerSecond <= 0 || got.PerSecond > 2.5 || got.Until.IsZero() {
				t.Errorf("got %+v", got)
			}
		}
		if !slices.ContainsFunc(r.ids[500:520], func(id storage.ID) bool { // others wait for their backoff
			return strings.Contains(r.weirs[1].getCall(id).Reason, "answered 503; it waits until another call succeeds")
		}) {
			t.Error("no call says why it is held")
		}
		if n := r.loads.Load(); n > 9*1000 {
			t.Errorf("%d records were read, more than for all attempts", n)
		}

		for range 5 { // a single call could get the turn of a probe
			first := r.weirs[0].submit(fn, func(m *storage.Message) { m.Path = "/0" })
			time.Sleep(100 * time.Millisecond)
			if call := r.weirs[0].getCall(first); call.Attempts == 0 { // its random wait may be over already
				t.Errorf("a first attempt is delayed: %+v", call)
			}
			if _, err := r.weirs[0].Cancel(env.t.Context(), first); err != nil {
				t.Error(err)
			}
		}

		r.sleepUntil(end + 6*second)
		before := len(env.runs(fn))
		time.Sleep(5 * second)
		if n := len(env.runs(fn)) - before; n < 75 {
			t.Errorf("%d calls started in 5 s after the recovery, and 80 fit", n)
		}
		r.finish()
		for _, line := range []string{`all asynchronous calls fail`, `last_status=503 longest_wait=20m0s`, "run at full speed again"} {
			if !strings.Contains(r.log.String(), line) {
				t.Errorf("the log lacks %q:\n%s", line, r.log.String())
			}
		}
		time.Sleep(2 * second)
		if got := r.weirs[0].Retries(fn); got != (queue.RetryStats{}) {
			t.Errorf("at the end: %+v", got)
		}
	})
}
