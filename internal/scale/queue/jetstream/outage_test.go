package jetstream

import (
	"fmt"
	"strings"
	"testing"
)

//test:slow
func TestOutageNamesItsCause(t *testing.T) {
	t.Parallel()
	ca, other := newCA(t), newCA(t)
	server := startNATS(t, fmt.Sprintf("tls { cert_file: %q, key_file: %q }", ca.cert("server"), ca.key("server")))
	s := openAt(t, Config{URL: server.URL, CA: ca.file})
	waitCause := func(text string) {
		t.Helper()
		waitFor(t, "the cause is "+text, func() bool { return strings.Contains(fmt.Sprint(s.Health().Cause), text) })
	}
	server.Reconfigure(ca.dir, other.dir)
	server.Kill()
	waitCause("connection refused")
	if err := s.Notify(nil); err == nil || strings.Contains(err.Error(), "buffer") {
		t.Errorf("got %v", err)
	}
	server.Start()
	waitCause("unknown CA")
	server.Reconfigure(other.dir, ca.dir)
	waitCause("<nil>")
}
