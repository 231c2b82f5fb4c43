package local

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// greeter returns an entry of a stack file. Its server responds with its name, and starts after the shell's commands before.
func greeter(t *testing.T, name, before, address, settings string) string {
	server := programtest.Build(t, "testdata/functions/fixed")
	return fmt.Sprintf("  %s:\n    fprocess: sh -c '%s exec %s %s'\n    environment: {mode: http, GREETING: %[1]s, %[5]s}\n    annotations: {weir/zero: 'true', weir/max: 20}\n",
		name, before, server, address, settings)
}

// forever keeps a greeter from ever listening.
const forever = "echo loading; exec sleep 600;"

func (s *fixture) wantGreeting(name, want string) {
	s.t.Helper()
	if body := s.get(s.waitReplicas(name, 1)[0].Addr, "/"); !strings.HasPrefix(body, want+" ") {
		s.t.Fatalf("a request to %s got %q", name, body)
	}
}

func waitText(t *testing.T, log *programtest.Log, text string) {
	t.Helper()
	programtest.Eventually(t, text, func() bool { return strings.Contains(log.String(), text) })
}

// serveOutside is a server that no replica has started.
func serveOutside(t *testing.T, address string) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "outside server") })}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
}

//test:slow
func TestNeighborGetsNoRequests(t *testing.T) {
	t.Parallel()
	const tcp, byURL = "127.0.0.1:NUMBER", "upstream_url: 'http://127.0.0.1:NUMBER'"
	for name, c := range map[string]struct{ address, first, second string }{
		"http_port":         {tcp, byURL, "http_port: NUMBER"},
		"found, localhost":  {":NUMBER", "", "upstream_url: 'http://localhost:NUMBER'"},
		"its second port":   {tcp + " 127.0.0.1:$PORT", "http_port: $PORT", byURL},
		"Unix socket":       {"FOLDER/s", "upstream_url: 'unix://FOLDER/s'", "upstream_url: 'unix://FOLDER/./s'"},
		"both SO_REUSEPORT": {tcp, "REUSEPORT: 1", "REUSEPORT: 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fill := strings.NewReplacer("NUMBER", fmt.Sprint(programtest.FreePort(t)), "FOLDER", t.TempDir()).Replace
			s := newFixture(t, fill("functions:\n"+greeter(t, "a", "", c.address, c.first)+greeter(t, "b", "", c.address, c.second))).open()
			s.scale("a", 1)
			s.wantGreeting("a", "a")
			s.scale("b", 1)
			programtest.Eventually(t, "the refusal", func() bool {
				s.wantGreeting("a", "a")
				log := s.log.String()
				return strings.Contains(log, "in use by the function a") || strings.Contains(log, "that a weir has started")
			})
			s.scale("a", 0)
			s.waitReplicas("a", 0)
			s.scale("b", 0)
			s.scale("b", 1)
			s.wantGreeting("b", "b")
		})
	}
}

//test:slow
func TestNeighborOfAnotherWeirComesWhileAServerLoads(t *testing.T) {
	t.Parallel()
	address, loaded := programtest.FreeAddr(t), filepath.Join(t.TempDir(), "loaded")
	load := "echo loading; until [ -e " + loaded + " ]; do sleep .1; done;"
	slow := newFixture(t, "functions:\n"+greeter(t, "slow", load, address, "upstream_url: 'http://"+address+"'")).open()
	quick := newFixture(t, "functions:\n"+greeter(t, "quick", "", address, "")).open()
	slow.scale("slow", 1)
	waitText(t, &slow.out, "loading\n")
	quick.scale("quick", 1)
	go func() {
		programtest.Poll(func() error {
			if !strings.Contains(quick.log.String(), "that a weir has started") {
				return os.ErrNotExist
			}
			return nil
		})
		quick.Scale(t.Context(), ref("quick"), 0, "")
		os.WriteFile(loaded, nil, 0o600)
	}()
	slow.wantGreeting("slow", "slow")
}

func TestNeighborComesWhileAHandlerIsStopped(t *testing.T) {
	t.Parallel()
	address := programtest.FreeAddr(t)
	upstream := "upstream_url: 'http://" + address + "'"
	s := newFixture(t, "functions:\n"+greeter(t, "a", "", address, upstream+", handler_idle_timeout: 50ms")+greeter(t, "b", "", address, upstream)).open()
	s.scale("a", 1)
	waitText(t, &s.out, "the handler sleeps")
	s.scale("b", 1)
	s.wantGreeting("b", "b")
	resp, err := http.Get("http://" + s.waitReplicas("a", 1)[0].Addr)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusBadGateway {
		t.Errorf("got %s, want 502", resp.Status)
	}
	waitText(t, &s.out, "in use by another function")
}

// With docker run -p, a daemon opens the port after the command has started.
// The neighbor is not refused, because the address is only its second one.
//
//test:slow
func TestNeighborTakesTheAddressOfAServerThatRuns(t *testing.T) {
	t.Parallel()
	socket, port := filepath.Join(t.TempDir(), "s"), programtest.FreeAddr(t)
	for address, upstream := range map[string]string{socket: "unix://" + socket, port: "http://" + port} {
		t.Run(upstream[:4], func(t *testing.T) {
			t.Parallel()
			server := programtest.Build(t, "testdata/functions/fixed")
			watcher := fmt.Sprintf("%s %s; echo crashed; exec sleep 600;", server, address) // like node --watch
			s := newFixture(t, "functions:\n"+greeter(t, "a", watcher, "", "upstream_url: '"+upstream+"'")+
				greeter(t, "b", "", address+" 127.0.0.1:$PORT", "http_port: $PORT")).open()
			s.scale("a", 1)
			a := s.waitReplicas("a", 1)[0].Addr
			var pid int
			if _, err := fmt.Sscanf(s.get(a, "/"), "a from process %d", &pid); err != nil {
				t.Fatal(err)
			}
			_ = syscall.Kill(pid, syscall.SIGKILL)
			waitText(t, &s.out, "crashed\n")
			s.scale("b", 1)
			s.wantGreeting("b", "b")

			response, err := http.Get("http://" + a)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			if body, _ := io.ReadAll(response.Body); response.StatusCode == http.StatusOK {
				t.Errorf("a request to a got %q", body)
			}
		})
	}
}

//test:slow
func TestNeighborsAndAnOutsideServer(t *testing.T) {
	t.Parallel()
	address := programtest.FreeAddr(t)
	upstream := "upstream_url: 'http://" + address + "'"
	s := newFixture(t, "functions:\n"+greeter(t, "a", forever, "", upstream)+greeter(t, "b", forever, "", upstream)).open()
	s.scale("a", 1)
	waitText(t, &s.out, "loading\n")
	serveOutside(t, address)
	s.wantGreeting("a", "outside")
	s.scale("b", 1)
	waitText(t, &s.log, "is in use by the function a")

	// A server that was there before is for both.
	s.scale("a", 0)
	s.scale("b", 0)
	s.scale("a", 1)
	s.scale("b", 1)
	s.wantGreeting("a", "outside")
	s.wantGreeting("b", "outside")
}

func TestNeighborsAtDifferentHostsShareAPort(t *testing.T) {
	t.Parallel()
	port := fmt.Sprint(":", programtest.FreePort(t))
	s := newFixture(t, "functions:\n"+greeter(t, "a", "", "127.0.0.2"+port, "")+greeter(t, "b", "", "127.0.0.3"+port, "")).open()
	for _, name := range []string{"a", "b"} {
		s.scale(name, 1)
		s.wantGreeting(name, name)
	}
}

//test:slow
func TestReloadReplacesTheServerAtAUnixSocket(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	stack := "functions:\n" + greeter(t, "a", "", path, "upstream_url: 'unix://"+path+"'")
	s := newFixture(t, stack).open()
	s.scale("a", 1)
	s.wantGreeting("a", "a")
	s.write(strings.Replace(stack, "GREETING: a", "GREETING: new", 1))
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "a new replica", func() bool { return s.waitReplicas("a", 1)[0].Name != "a-1" })
	s.wantGreeting("a", "new")
}
