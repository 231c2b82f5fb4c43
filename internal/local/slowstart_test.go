package local

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const (
	upstreamAtPort = "upstream_url: 'http://127.0.0.1:$PORT'"
	awaitLoaded    = "until [ -e loaded ]; do sleep 0.05; done; "
	serveAtPort    = "exec $SERVER 127.0.0.1:$PORT"
)

// wantSlowStart checks that requests would wait for a replica with this message, and lets it serve.
func (s *fixture) wantSlowStart(message string) {
	s.t.Helper()
	s.open().scale("f", 1)
	programtest.Eventually(s.t, "the status tells of the delay", func() bool {
		pods := s.function().Pods
		return len(pods) == 1 && pods[0].Reason == "NotListening"
	})
	if pod := s.function().Pods[0]; pod.Failure != "" || !strings.Contains(pod.Message, message) {
		s.t.Errorf("got the failure %q and the message %q, want only a message with %q", pod.Failure, pod.Message, message)
	}
	s.writeBeside("loaded", "")
	s.waitServing(1)
}

//test:slow
func TestSlowStartWithUnixSocket(t *testing.T) {
	t.Parallel()
	newScriptFixture(t, "$SERVER $PWD/s & "+awaitLoaded+serveAtPort, upstreamAtPort).wantSlowStart("has opened no port")
}

// The wrapper writes the events of a start that has taken long.
func TestLongStartWithAnotherListener(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ environment, port, elsewhere, want string }{
		"side port": {upstreamAtPort, "0", "http://127.0.0.1:7000", "listens only at http://127.0.0.1:7000"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScriptFixture(t, serveAtPort, c.environment)
			s.wrapFwatchdog(`echo '{"kind": "starting", "port": ` + c.port + `}' >&3; ` +
				`echo '{"kind": "waiting", "seconds": 80, "elsewhere": "` + c.elsewhere + `"}' >&3; ` + awaitLoaded)
			s.wantSlowStart(c.want)
		})
	}
}
