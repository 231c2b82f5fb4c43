// Package natstest runs nats-server for tests.
package natstest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// Options describe a server. The zero value is a single server with JetStream.
type Options struct {
	// Name is unique in a cluster, and Dir holds the streams. Both have a default.
	Name, Dir string
	// Config has further lines of the configuration, and JetStream those of its block jetstream.
	Config, JetStream string
	NoJetStream       bool
}

// Server is a nats-server that runs until the end of its test.
type Server struct {
	*programtest.Program // replaced by Start
	Name, Dir            string
	// URL is for clients, and Monitor is that of the monitoring port.
	URL, Monitor string

	t          testing.TB
	configFile string
}

// New starts a server.
func New(t testing.TB, o Options) *Server {
	t.Helper()
	client, monitor := programtest.FreeAddr(t), programtest.FreeAddr(t)
	s := &Server{Name: cmp.Or(o.Name, "n"+client[len("127.0.0.1:"):]), Dir: cmp.Or(o.Dir, t.TempDir()), URL: "nats://" + client, Monitor: "http://" + monitor,
		t: t, configFile: filepath.Join(t.TempDir(), "nats.conf")}
	text := fmt.Sprintf("listen: %s\nhttp: %s\nserver_name: %s\n%s\n", client, monitor, s.Name, o.Config)
	if !o.NoJetStream {
		text += fmt.Sprintf("jetstream { store_dir: %q, max_file_store: 1TB\n%s\n}\n", s.Dir, o.JetStream)
	}
	if err := os.WriteFile(s.configFile, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Start()
	return s
}

// Start starts the server again after Kill. It runs the version in go.mod, or the program in NATS_SERVER
// (make test-oldest-nats).
func (s *Server) Start() {
	s.t.Helper()
	program := os.Getenv("NATS_SERVER")
	if program == "" {
		program = programtest.Build(s.t, "github.com/nats-io/nats-server/v2")
	}
	s.Program = programtest.Start(s.t, exec.Command(program, "-c", s.configFile))
	s.WaitLog("Server is ready")
}

// Reconfigure replaces a text in the configuration, and makes the server read it again.
func (s *Server) Reconfigure(from, to string) {
	s.t.Helper()
	text, err := os.ReadFile(s.configFile)
	if err == nil {
		err = os.WriteFile(s.configFile, []byte(strings.ReplaceAll(string(text), from, to)), 0o600)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.Signal(syscall.SIGHUP)
}
