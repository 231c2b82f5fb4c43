package e2e

import (
	"bufio"
	"fmt"
	"os/exec"
	"testing"
)

// With the defaults of weir inject, the idle session of a connection pool keeps its database running, and
// the database goes to zero once the session has ended.
func TestIdleSessionKeepsDatabase(t *testing.T) {
	requireNode(t).importPrograms(t)
	r := serviceRelease(t)
	postgres := ordinaryProgram{manifest: "postgres", kind: "statefulset", port: "5432"}
	start := func(name string) *app {
		name = r.unused(name)
		r.volume(t, "data-"+name+"-0")
		return postgres.start(t, r, name)
	}
	pooled, control := start("pooled"), start("unpooled")
	together(t, map[string]func(*testing.T){
		"inject":             func(t *testing.T) { pooled.inject(t, "--zero-after=1h") },
		"inject the control": func(t *testing.T) { control.inject(t, "--zero-after=1h", "--busy-while-connected=false") },
	})
	p := pooled.onlyPod(t)
	query, end := openSession(t, pooled.direct(p))
	openSession(t, control.direct(control.onlyPod(t)))

	// The control shows when much more than the idle time has passed.
	pooled.annotate(t, "weir/zero-after=2s")
	control.annotate(t, "weir/zero-after=15s")
	control.expectIdle(t, "under a session that does not count")
	pooled.expectStays(t, p, "under an idle session")
	query()
	end()
	pooled.expectIdle(t, "after its session has ended")
}

// openSession starts psql, and makes a first query in a transaction that stays open.
func openSession(t *testing.T, address string) (query, end func()) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), postgresDir(t)+"/bin/psql", "-XAtq", "postgres://postgres@"+address)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	end = func() {
		in.Close()
		_ = cmd.Wait() // the queries have shown whether it worked
	}
	t.Cleanup(end)
	lines := bufio.NewReader(out)
	query = func() {
		t.Helper()
		// After a slow response, the sidecar knows that the server has sent last.
		fmt.Fprintln(in, "select 42 from pg_sleep(0.1);")
		if line, err := lines.ReadString('\n'); line != "42\n" {
			t.Fatalf("the query at %s returns %q: %v", address, line, err)
		}
	}
	fmt.Fprintln(in, "begin;")
	query()
	return query, end
}
