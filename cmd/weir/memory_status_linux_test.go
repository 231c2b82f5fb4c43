package main_test

import (
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestStatusShowsMemory(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	p := startLocal(t, "functions:\n"+loggingFunction(t, "a", requests, nil, takingTurns)+loggingFunction(t, "b", requests, nil, takingTurns))
	for _, name := range []string{"a", "b"} {
		p.get("/function/"+name).check(t, http.StatusOK)
		p.Until(name+" is measured", func() bool { return p.metric(`weir_memory_need_bytes{function_name="`+name+`.default"}`) > 0 })
	}
	p.Until("the autoscaler explains it", func() bool { return strings.Contains(p.get("/system/function/a").text, "slept early") })
	c := newTerminal(t, p.Dir)
	c.run("status", 0, `FAILED +MEMORY +STATUS$`, `^a +0/0 .* - +slept early to make room for b\.default$`, `^b +1/1 .* [1-9]\d*MiB +\w`)
	c.run("status a", 0, `^Memory: +0 MiB in use; a replica needs [1-9]\d* MiB$`, `^Slept early: +1 time `)
	c.run("status a -o json", 0, `"sleptFor": "b.default"`, `"earlySleeps": 1`)
	for _, series := range []string{`weir_early_sleeps_total{function_name="a.default"}`, `weir_slept_early{for_function="b.default",function_name="a.default"}`} {
		if got := p.metric(series); got != 1 {
			t.Errorf("%s is %g, want 1", series, got)
		}
	}
}

// Only one request fits into memory, so the guard holds the others in their slots.
//
//test:slow
func TestStatusShowsRequestsThatWaitForMemory(t *testing.T) {
	t.Parallel()
	hog := programtest.Build(t, "testdata/children/hog")
	p, _ := startLimited(t, 400, stackEntry("f", hog, []string{"max_inflight: 5", "max_queue: 5", "max_memory: 90%", "exec_timeout: 0"}, []string{`weir/max: "1"`}))
	const path = "/function/f/take?mib=180&ms=1000"
	p.get(path).check(t, http.StatusOK)
	var load sync.WaitGroup
	t.Cleanup(load.Wait)
	for range 3 {
		load.Go(func() {
			for wait.Sleep(t.Context(), 10*time.Millisecond) == nil {
				r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL+path, nil)
				if response, err := client.Do(r); err == nil {
					response.Body.Close()
				}
			}
		})
	}
	const headline = `(requests wait for memory|needs \d replicas for lack of memory, but the maximum is 1); raise the memory limit.*\n`
	c, polls := newTerminal(t, p.Dir), time.Tick(250*time.Millisecond)
	for command, pattern := range map[string]string{
		"status":   `\nf +1/1 .* ` + headline,
		"status f": `^f: ` + headline + `(.*\n)*Load: +[\d.]+ requests? running and [\d.]+ waiting.*\n(.*\n)*Waited for memory: .* a request needs up to \d{3} MiB\n`,
	} {
		want := regexp.MustCompile(pattern)
		p.Until("weir "+command+" matches "+pattern, func() bool {
			<-polls
			out := c.run(command, 0)
			t.Log(out)
			return want.MatchString(out)
		})
	}
}
