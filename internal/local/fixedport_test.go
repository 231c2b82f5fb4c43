package local

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// fixedServer returns a stack whose server ignores $PORT. It keeps its port for a moment after SIGTERM.
func fixedServer(t *testing.T, port int, environment string) string {
	return fmt.Sprintf("functions:\n  f:\n    fprocess: %s 127.0.0.1:%d\n    environment: {%s}\n    annotations: {weir/max: 20}\n", programtest.Build(t, "testdata/functions/fixed"), port, environment)
}

func (s *fixture) function() *function.Function { return s.fleet.Get(ref("f")).Function() }

func (s *fixture) waitFailure(text string) {
	s.t.Helper()
	eventually(s.t, "the failure "+text, func() string {
		if fn := s.function(); !strings.Contains(fn.StartFailure(), text) {
			return fmt.Sprintf("%+v", fn.Pods)
		}
		return ""
	})
}

//test:slow
func TestFixedPortHasOneReplicaAtATime(t *testing.T) {
	t.Parallel()
	for _, declared := range []bool{false, true} {
		t.Run(fmt.Sprint("upstream_url=", declared), func(t *testing.T) {
			t.Parallel()
			port, settings := programtest.FreePort(t), "mode: http"
			if declared {
				settings += fmt.Sprintf(", upstream_url: 'http://127.0.0.1:%d'", port)
			}
			s := newFixture(t, fixedServer(t, port, settings)).open()
			s.scale("f", 3)
			first := s.get(s.waitReplicas("f", 1)[0].Addr, "/")
			if fn := s.function(); fn.Replicas != 1 || fn.Spec.Max != 1 {
				t.Errorf("%d replicas, at most %d", fn.Replicas, fn.Spec.Max)
			}
			s.scale("f", 0)
			s.scale("f", 2)
			second := s.get(s.waitReplicas("f", 1)[0].Addr, "/")
			s.write(fixedServer(t, port, settings+", GREETING: new"))
			if err := s.Reload(); err != nil {
				t.Fatal(err)
			}
			third := s.get(s.waitReplicas("f", 1)[0].Addr, "/")
			if first == second || !strings.HasPrefix(third, "new") {
				t.Errorf("an old server has responded: %q, %q, %q", first, second, third)
			}
			if s.stop(); strings.Contains(s.out.String(), "address already in use") || strings.Contains(s.log.String(), "ReplicaEnded") {
				t.Error("two replicas have collided")
			}
		})
	}
}

//test:slow
func TestSecondFixedPortLimitsReplicas(t *testing.T) {
	t.Parallel()
	s := newFixture(t, strings.Replace(fixedServer(t, programtest.FreePort(t), "mode: http"), "\n    env", " 127.0.0.1:$PORT\n    env", 1)).open()
	s.scale("f", 1)
	s.get(s.waitReplicas("f", 1)[0].Addr, "/")
	s.scale("f", 2)
	s.waitReplicas("f", 1)
	if n := s.function().Spec.Max; n != 1 {
		t.Errorf("at most %d replicas", n)
	}
}

//test:slow
func TestPortOfAnotherProgramIsNotUsed(t *testing.T) {
	t.Parallel()
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	go func() {
		for c, err := other.Accept(); err == nil; c, err = other.Accept() {
			if n, _ := c.Read(make([]byte, 1)); n > 0 {
				t.Error("the other program got a request")
			}
			_ = c.Close()
		}
	}()
	port := other.Addr().(*net.TCPAddr).Port
	for _, settings := range []string{"mode: http", fmt.Sprintf("mode: http, upstream_url: 'http://127.0.0.1:%d'", port)} {
		t.Run(settings, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, fixedServer(t, port, settings)).open()
			s.scale("f", 1)
			s.waitFailure("in use by another program")
		})
	}
}

//test:slow
func TestServerWithoutModeIsExplained(t *testing.T) {
	t.Parallel()
	server := programtest.Build(t, "testdata/functions/fixed") + " 127.0.0.1:$PORT"
	s := newFixture(t, fmt.Sprintf("functions:\n  quiet: {fprocess: %s}\n  banner: {fprocess: sh -c 'echo started; %[1]s'}\n"+
		"  slow: {fprocess: sh -c 'sleep 3.3; echo done $WEIR_REPLICA'}\n", server)).open()
	for name, want := range map[string]string{"quiet": `add "mode: http"`, "banner": `add "mode: http"`, "slow": "done\n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s.scale(name, 1)
			resp, err := http.Get("http://" + s.waitReplicas(name, 1)[0].Addr)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), want) {
				t.Errorf("got %s %q, %v, want %q", resp.Status, body, err, want)
			}
		})
	}
}
