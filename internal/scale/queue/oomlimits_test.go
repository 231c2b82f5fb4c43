package queue_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/fleettest"
)

// putKilledPod puts fn into a fleet, with one pod that has just been restarted after an OOM kill.
func (env *testEnv) putKilledPod(into *fleet.Fleet, status fleet.PodStatus) *fleet.Pod {
	killed := *env.fleet.Get(fn).Function()
	killed.OOMKill = function.OOMKill{At: time.Now(), Pod: "fn-0"}
	killed.Pods = []function.Pod{{Name: "fn-0", UID: "uid/1", OOMKilled: time.Now(), RunningSince: time.Now()}}
	return fleettest.Put(into, &killed, status).Pods()[0]
}

func TestInstancesShareAndExplainTheOOMLimit(t *testing.T) {
	for name, c := range map[string]struct {
		status fleet.PodStatus
		peak   float64
		remedy string
		ends   bool
	}{
		"memory has room":   {status: fleettest.WatchdogStatus(0, 0), peak: 0.1, remedy: "set max_inflight", ends: true},
		"memory is full":    {status: fleettest.WatchdogStatus(8, 0), peak: 0.6, remedy: "lower max_inflight from 8"},
		"without fwatchdog": {status: fleettest.NoWatchdogStatus, peak: 0.6, remedy: "set weir/concurrency", ends: true},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.instances = 2
				env.putFunction(fn, 1, nil).respond = func(r *http.Request) queue.Response { // only the first instance runs calls
					respondAfter(second)(r)
					return queue.Response{Status: 200, Pod: "uid/1"}
				}
				var pods []*fleet.Pod
				var instances []*instance
				for rank := range env.instances {
					own := fleet.New(fleet.Config{})
					pods = append(pods, env.putKilledPod(own, c.status))
					if rank == 0 { // the kill has hit none of the other's calls
						pods[0].AdoptOOMLimit(time.Now(), 1)
					}
					instances = append(instances, env.start(rank, func(cfg *queue.Config) {
						cfg.Fleet = own
						cfg.ReadMemoryPeak = func(context.Context, *fleet.Pod) oomlimit.Peak {
							return oomlimit.Peak{Known: true, Cold: c.peak, Warm: c.peak}
						}
					}))
				}
				for range 200 {
					instances[0].submit(fn, nil)
				}
				time.Sleep(8 * second)
				p, b := instances[1].Progress(fn), instances[1].Backlog(fn)
				if p.Hold != queue.HoldOOMKill || !strings.Contains(p.HeldBack, "to 1 at once in pod fn-0") || !strings.Contains(p.HeldBack, c.remedy) {
					t.Errorf("the status is %+v", p)
				}
				if b.AfterOOMKill != 1 || b.Held != 0 {
					t.Errorf("the autoscaler gets %+v", b)
				}
				time.Sleep(2 * minute)
				for rank, pod := range pods {
					if ended := pod.OOMLimit(time.Now()) == nil; ended != c.ends {
						t.Errorf("in instance %d, the limit has ended: %v", rank, ended)
					}
				}
			})
		})
	}
}

func TestGoodRecordIsNotDelayedForOOMKillsOfNewPods(t *testing.T) {
	const crashes = 4
	for name, c := range map[string]struct {
		oomKills     int // how many of the crashes Kubernetes reports as OOM kills
		killsSamePod bool
		concurrency  int
		local        bool
		delayed      bool
	}{
		"each new pod is killed once":   {oomKills: crashes},
		"it kills one pod again":        {oomKills: crashes, killsSamePod: true, delayed: true},
		"it crashes after one OOM kill": {oomKills: 1, delayed: true},
		"on one machine":                {oomKills: crashes, local: true, delayed: true},
		"it crashes":                    {delayed: true},
		"weir/async-concurrency":        {oomKills: crashes, concurrency: 5, delayed: true},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				attempts := 0
				env.putFunction(fn, 1, func(s *function.Spec) {
					s.AsyncConcurrency = c.concurrency
					s.Retry = function.RetryPolicy{Attempts: 10, Codes: []int{502}, MinWait: 10 * second, MaxWait: 10 * second, Jitter: function.NoJitter}
				}).respond = func(*http.Request) queue.Response {
					attempts++
					if attempts > crashes {
						return queue.Response{Status: 200}
					}
					if attempts <= c.oomKills {
						time.AfterFunc(second, func() { env.putKilledPod(env.fleet, fleettest.NoWatchdogStatus) })
					}
					return queue.Response{Began: true, Status: 502, Reason: "connection_lost", PodWasOOMKilled: c.killsSamePod && attempts > 1}
				}
				if c.local {
					local := *env.fleet.Get(fn).Function()
					local.Kind = function.KindProcess
					env.fleet.Put(&local)
				}
				weir := env.start(0, nil)
				id := weir.submit(fn, nil)
				time.Sleep(minute)
				if call := weir.getCall(id); (call.State != storage.StateSucceeded) != c.delayed {
					t.Errorf("after a minute, the call is %+v", call)
				}
			})
		})
	}
}
