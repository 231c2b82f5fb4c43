package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// memoryInUse is the memory in use after garbage collection.
func memoryInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}

// cpuTime is the CPU time used by this process.
func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkIdleFleet measures memory per pod and CPU per second of 10,000 functions with
// 50,000 pods while nothing changes. Probes do not use the network.
func BenchmarkIdleFleet(b *testing.B) {
	const functions, podsEach = 10_000, 5
	pr := &Prober{probe: func(context.Context, *probeRequest) probeResult {
		return probeResult{outcome: outcomeResponded, response: readyResponse{status: 200, watchdog: true, maxInflight: 4}}
	}}
	all := make([]*function.Function, functions)
	before := memoryInUse()
	for i := range all {
		pods := make([]function.Pod, podsEach)
		for j := range pods {
			pods[j] = podOf(i*podsEach + j)
			pods[j].MetricsAddr = fmt.Sprintf("10.0.0.%d:8081", i*podsEach+j)
		}
		all[i] = functionOf(refOf(i), pods...)
	}
	withFunctions := memoryInUse()
	f := runFleet(b, pr)
	begin, cpu := time.Now(), cpuTime(b)
	for _, fn := range all {
		f.Put(fn)
	}
	for e := range f.All() {
		waitFor(b, e, "started", func() bool { return e.StartedPodCount() == podsEach })
	}
	b.Logf("all %d pods started after %v and %v of CPU", functions*podsEach, time.Since(begin), cpuTime(b)-cpu)
	time.Sleep(DefaultRecheckInterval * 3 / 2) // until rechecks are spread evenly
	withFleet := memoryInUse()
	b.Logf("per pod: %d B for the provider's data, %d B for the Fleet",
		(withFunctions-before)/(functions*podsEach), (withFleet-withFunctions)/(functions*podsEach))
	b.ResetTimer()
	cpu, begin = cpuTime(b), time.Now()
	for range b.N {
		time.Sleep(time.Second)
	}
	b.ReportMetric(float64(cpuTime(b)-cpu)/1e6/time.Since(begin).Seconds(), "cpu-ms/s")
	runtime.KeepAlive(all)
}

// BenchmarkTimeToStarted measures the time from when a pod opens its port until it counts as
// started. The port opens some time after the address is known, as in a container.
func BenchmarkTimeToStarted(b *testing.B) {
	b.Run("soon", func(b *testing.B) { timeToStarted(b, 10*time.Millisecond, 60*time.Millisecond) })
	b.Run("later", func(b *testing.B) { timeToStarted(b, 200*time.Millisecond, 400*time.Millisecond) })
}

func timeToStarted(b *testing.B, earliest, latest time.Duration) {
	f := runFleet(b, &Prober{})
	var took []time.Duration
	for n := 0; b.Loop(); n++ {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		addr := l.Addr().String()
		_ = l.Close()
		ref := refOf(n)
		f.Put(functionOf(ref, function.Pod{UID: fmt.Sprint(n), Addr: addr}))
		e := f.Get(ref)
		time.Sleep(earliest + rand.N(latest-earliest))
		if l, err = net.Listen("tcp", addr); err != nil {
			b.Fatal(err)
		}
		opened := time.Now()
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Watchdog-Max-Inflight", "1")
		})}
		go func() { _ = server.Serve(l) }()
		for changed := e.Changed(); e.StartedPodCount() == 0; changed = e.Changed() {
			if e.StartedPodCount() == 0 {
				<-changed
			}
		}
		took = append(took, time.Since(opened))
		f.Delete(ref)
		_ = server.Close()
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1e3, "median-ms")
	b.ReportMetric(float64(took[len(took)-1].Microseconds())/1e3, "worst-ms")
}

// BenchmarkStartingPods measures the CPU time per pod in the first second, while no pod
// listens.
func BenchmarkStartingPods(b *testing.B) {
	for _, pods := range []int{1, 20, 1000} {
		b.Run(fmt.Sprint(pods), func(b *testing.B) {
			f := runFleet(b, &Prober{})
			var cpu time.Duration
			for b.Loop() {
				fn := functionOf(refOf(1))
				for i := range pods {
					l, err := net.Listen("tcp", fmt.Sprintf("127.0.%d.%d:0", i/200, 1+i%200))
					if err != nil {
						b.Fatal(err)
					}
					fn.Pods = append(fn.Pods, function.Pod{Name: fmt.Sprint(i), UID: fmt.Sprint(i), Addr: l.Addr().String()})
					_ = l.Close()
				}
				before := cpuTime(b)
				f.Put(fn)
				time.Sleep(time.Second)
				cpu += cpuTime(b) - before
				f.Delete(fn.Ref)
			}
			b.ReportMetric(float64(cpu.Microseconds())/float64(b.N)/float64(pods), "cpu-µs/pod")
		})
	}
}

// BenchmarkPut changes a function with five pods.
func BenchmarkPut(b *testing.B) {
	f := New(Config{Probe: &Prober{probe: func(context.Context, *probeRequest) probeResult { return probeResult{} }}})
	pods := []function.Pod{podOf(1), podOf(2), podOf(3), podOf(4), podOf(5)}
	one, two := functionOf(refOf(1), pods...), functionOf(refOf(1), pods...)
	b.ReportAllocs()
	for b.Loop() {
		f.Put(one)
		f.Put(two)
	}
}

func BenchmarkStartedPods(b *testing.B) {
	f := New(Config{})
	f.Put(functionOf(refOf(1), podOf(1), podOf(2), podOf(3), podOf(4), podOf(5)))
	e := f.Get(refOf(1))
	for b.Loop() {
		_ = e.StartedPodCount()
	}
}
