package main_test

import (
	"net/http"
	"regexp"
	"syscall"
	"testing"
	"time"
)

// hoursAround returns a value of weir/awake that begins and ends so many hours from now.
func hoursAround(begin, end time.Duration) string {
	now := time.Now().UTC()
	return `weir/awake: "` + now.Add(begin*time.Hour).Format("15:04") + "-" + now.Add(end*time.Hour).Format("15:04") + `"`
}

//test:slow
func TestWorkingHoursKeepAFunctionAndItsDependencyAwake(t *testing.T) {
	t.Parallel()
	stack := func(hours string) string {
		sleeps := []string{`weir/zero: "true"`, "weir/zero-after: 3s"}
		return "functions:\n" + stackEntry("db", "python3 counter.py", nil, sleeps) +
			stackEntry("f", "python3 counter.py", []string{"handler_sleep: hibernate"}, append(sleeps, "weir/depends-on: db", hours))
	}
	p := withCounter(newLocal(t, stack(hoursAround(-1, 1))))
	p.Launch().Ready()
	hasStatus := func(name, pattern string) func() bool {
		return func() bool { return regexp.MustCompile(pattern).MatchString(p.get("/system/function/" + name).text) }
	}
	const keptBeyondIdleTime = `"summary":"1 replica, needed by f.default".*"idleSeconds":([7-9]|\d\d)`
	p.Until("db is kept for f, which has had no request", hasStatus("db", keptBeyondIdleTime))
	if !hasStatus("f", `"summary":"1 replica[^"]*; awake until \w+ \d\d:\d\d UTC, and again from`)() {
		t.Errorf("in the window: %s", p.get("/system/function/f").text)
	}

	p.Write("stack.yaml", stack(hoursAround(2, 3)))
	p.Signal(syscall.SIGHUP)
	p.Until("f hibernates", hasStatus("f", `"summary":"hibernating until the next request; awake from`))
	p.Until("db sleeps", hasStatus("db", `"summary":"scaled to zero`))

	p.Write("stack.yaml", stack(hoursAround(-1, 1)))
	p.Signal(syscall.SIGHUP)
	p.Until("the window wakes both", hasStatus("db", `"summary":"1 replica, needed by f.default"`))
	p.get("/function/f").check(t, http.StatusOK, "count 1.")
}
