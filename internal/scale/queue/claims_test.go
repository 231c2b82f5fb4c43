package queue_test

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// stopStoreFor lets all methods of the store fail for a time.
func (env *testEnv) stopStoreFor(d time.Duration) {
	back := time.Now().Add(d)
	env.mu.Lock()
	env.failBefore = func(string, storage.Lane) error {
		if time.Now().Before(back) {
			return storage.ErrUnavailable
		}
		return nil
	}
	env.mu.Unlock()
	time.Sleep(d)
}

func TestOutageOfTheStoreRepeatsOnlyCallsOfDeadInstances(t *testing.T) {
	const calls, lease, outage = 8, 15 * time.Second, 21 * time.Second
	for name, row := range map[string]struct {
		callTime, before, outage time.Duration
		startsLater, dies        bool
	}{
		"running calls":            {callTime: time.Hour, before: 10 * time.Second, outage: outage},
		"calls without a claim":    {callTime: time.Hour, outage: outage},
		"calls that end meanwhile": {callTime: 5 * time.Second, outage: outage},
		"a new instance":           {callTime: time.Hour, outage: outage, startsLater: true},
		"a dead instance":          {callTime: time.Hour, before: 10 * time.Second, outage: outage, dies: true},
		"one without an outage":    {callTime: time.Hour, before: 10 * time.Second, dies: true},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{Lease: lease}, func(env *testEnv) {
				env.putFunction(fn, 100, nil).respond = respondAfter(row.callTime)
				owner := env.start(0, nil)
				for range calls {
					owner.submit(fn, nil)
				}
				env.waitFor("the calls run", time.Second, func() bool { return len(env.runs(fn)) == calls })
				time.Sleep(time.Second / 4) // the other instance is then the first to fetch after the outage
				if !row.startsLater {
					env.start(0, nil)
				}
				time.Sleep(row.before + time.Second*4/5)
				want := calls
				if row.dies {
					owner.kill()
					want *= 2
				}
				env.stopStoreFor(row.outage)
				if row.startsLater {
					env.start(0, nil)
				}
				time.Sleep(lease + 2*time.Second)
				if got := len(env.runs(fn)); got != want {
					t.Errorf("got %d starts, want %d", got, want)
				}
			})
		})
	}
}

func TestStoppedInstanceWithdrawsItsClaims(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 100, nil).respond = respondAfter(time.Hour)
		owner := env.start(0, nil)
		owner.submit(fn, nil)
		time.Sleep(time.Second)
		env.start(0, nil)
		time.Sleep(time.Minute)
		owner.stop()
		env.waitFor("the call runs again", 3*time.Second, func() bool { return len(env.runs(fn)) == 2 })
	})
}
