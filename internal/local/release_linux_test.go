package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

//test:slow
func TestReloadFollowsALinkOnlyToAReleaseThatStarts(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	for name, program := range map[string]string{"one": hello(t), "two": hello(t), "bad": "/bin/false"} {
		check(os.Mkdir(filepath.Join(root, name), 0o700), os.Symlink(program, filepath.Join(root, name, "server")))
	}
	link := filepath.Join(root, "current")
	move := func(to string) { check(os.Symlink(to, link+".new"), os.Rename(link+".new", link)) }
	move("one")
	s := newFixture(t, "functions: {f: {fprocess: ./server, directory: "+link+", environment: {mode: http}, annotations: {weir/max: 2}}}\n").open()
	waitIn := func(release string, except int) (found int) {
		t.Helper()
		eventually(t, "a replica runs in "+release, func() string {
			for _, pid := range s.watchdogPIDs("f") {
				if dir, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid)); filepath.Base(dir) == release && pid != except {
					found = pid
					return ""
				}
			}
			return "none does"
		})
		return found
	}
	s.scale("f", 1)
	first := s.waitReplicas("f", 1)[0]
	s.get(first.Addr, "/")
	eventually(t, "weir knows the port, without which the replica would have to stop first", func() string {
		s.Provider.mu.Lock()
		defer s.Provider.mu.Unlock()
		for _, w := range s.Provider.functions {
			if w.def.Port.Unknown {
				return "it is unknown"
			}
		}
		return ""
	})
	for _, to := range []string{"one", "missing", "one"} {
		move(to)
		check(s.Reload())
		if name := s.waitReplicas("f", 1)[0].Name; name != first.Name {
			t.Fatalf("the link to %s has started %s", to, name)
		}
	}

	good := waitIn("one", 0)
	move("bad")
	check(s.Reload())
	kill(t, good)
	waitIn("one", good)

	move("two")
	check(s.Reload())
	waitIn("two", 0)
	s.waitReplicas("f", 1)

	move("one") // and back, without a reload in between
	kill(t, waitIn("two", 0))
	waitIn("one", 0)
	move("two")
	check(s.Reload())
	waitIn("two", 0)
}
