package main_test

import (
	"net/http"
	"strings"
	"testing"
)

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
	c.run("status", 0, `FAILED +MEMORY +STATUS$`, `^a +0/0 .* - +slept early to make room for b\.default: scaled to zero`, `^b +1/1 .* [1-9]\d*MiB +\w`)
	c.run("status a", 0, `^Memory: +0 MiB in use; a replica needs [1-9]\d* MiB$`, `^Slept early: +1 time `)
	c.run("status a -o json", 0, `"sleptFor": "b.default"`, `"earlySleeps": 1`)
	for _, series := range []string{`weir_early_sleeps_total{function_name="a.default"}`, `weir_slept_early{for_function="b.default",function_name="a.default"}`} {
		if got := p.metric(series); got != 1 {
			t.Errorf("%s is %g, want 1", series, got)
		}
	}
}
