package concurrency_test

import "slices"

// waiting is a function whose calls do not affect each other.
func waiting(took func(s *simulation, record int) float64) func(*simulation) handler {
	return func(s *simulation) handler {
		return handler{threads: func() int { return 0 }, serve: func(record int, end func(bool)) {
			t := took(s, record)
			s.after(s.vary(min(t, s.timeout), 1e-4), func() { end(t < s.timeout) })
		}}
	}
}

// withWorkers is a server such as gunicorn. It also works through the calls that have timed out.
func withWorkers(workers int, work func(record int) float64, spread float64) func(*simulation) handler {
	return func(s *simulation) handler {
		freeAt := make([]float64, workers)
		return handler{serve: func(record int, end func(bool)) {
			w := slices.Index(freeAt, slices.Min(freeAt))
			freeAt[w] = max(freeAt[w], s.now) + s.vary(work(record), spread)
			t := freeAt[w] - s.now
			s.after(s.vary(min(t, s.timeout), 1e-4), func() {
				if t >= s.timeout {
					s.abandoned++
					s.after(t-s.timeout, func() { s.abandoned-- })
				}
				end(t < s.timeout)
			})
		}}
	}
}

// sharedResource divides processors or a disk evenly among its tasks.
type sharedResource struct {
	s *simulation
	// capacity is how many seconds of work this number of tasks get done in a second.
	capacity func(tasks int) float64
	// tasks counts the work that each task has got, in place of time.
	tasks     clock
	updatedAt float64
	nextEnd   *event
}

func (r *sharedResource) count() int     { return len(r.tasks.due) }
func (r *sharedResource) speed() float64 { return r.capacity(r.count()) / float64(r.count()) }

// change brings the tasks up to date, lets do add or remove some, and waits for the next one to end.
func (r *sharedResource) change(do func()) {
	if r.count() > 0 {
		r.tasks.now += (r.s.now - r.updatedAt) * r.speed()
	}
	r.updatedAt = r.s.now
	do()
	r.s.cancel(r.nextEnd)
	if r.count() > 0 {
		r.nextEnd = r.s.after(max(0, r.tasks.due[0].at-r.tasks.now)/r.speed(), func() { r.change(r.tasks.step) })
	}
}

// use does work, unless the timeout ends it.
func (r *sharedResource) use(work float64, end func(ok bool)) {
	var task, timeout *event
	timeout = r.s.after(r.s.vary(r.s.timeout, 1e-4), func() {
		r.change(func() { r.tasks.cancel(task) })
		end(false)
	})
	r.change(func() {
		task = r.tasks.after(work, func() {
			r.s.cancel(timeout)
			end(true)
		})
	})
}

// job is a process that waits, computes with some threads, and waits again.
type job struct {
	waitBefore, waitAfter, spread float64
	threads                       int
	work                          func(record int) float64
}

func always(work float64) func(int) float64 { return func(int) float64 { return work } }

func either(isOdd []bool, oddWork float64, usual func(int) float64) func(int) float64 {
	return func(record int) float64 {
		if isOdd[record] {
			return oddWork
		}
		return usual(record)
	}
}

func (j job) on(processors int) func(*simulation) handler {
	return func(s *simulation) handler {
		cpu := &sharedResource{s: s, capacity: func(tasks int) float64 { return float64(min(processors, tasks*j.threads)) }}
		return handler{threads: func() int { return cpu.count() * j.threads }, serve: func(record int, end func(bool)) {
			s.after(s.vary(j.waitBefore, j.spread), func() {
				cpu.use(s.vary(j.work(record), j.spread), func(ok bool) { s.after(s.vary(j.waitAfter, j.spread), func() { end(ok) }) })
			})
		}}
	}
}

// withFixedThreads is a server whose replicas each run the same threads for any number of calls. They need fullBatch calls for their full speed.
func withFixedThreads(threads, fullBatch int, work, spread float64) func(*simulation) handler {
	return func(s *simulation) handler {
		runnable := func(calls int) int { return threads * min(calls, s.replicas) }
		cpu := &sharedResource{s: s, capacity: func(calls int) float64 {
			return float64(min(s.processors, runnable(calls))) * min(1, float64(calls)/float64(fullBatch*min(calls, s.replicas)))
		}}
		return handler{
			isServer: true, threads: func() int { return runnable(cpu.count()) },
			serve: func(_ int, end func(bool)) { cpu.use(s.vary(work, spread), end) },
		}
	}
}
