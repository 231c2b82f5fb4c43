package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// runClients sends args[1] requests to the URL args[0] at once, each on its own
// connection, and prints how many responses were correct. It runs in another
// process, so that TestWaitingMemory measures only the gateway.
func runClients(args []string) int {
	u, err := url.Parse(args[0])
	n, err2 := strconv.Atoi(args[1])
	if err != nil || err2 != nil {
		return 2
	}
	request := "POST " + u.Path + " HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello"
	var correct atomic.Int64
	var all sync.WaitGroup
	dialing := make(chan struct{}, 64)
	for range n {
		all.Go(func() {
			dialing <- struct{}{}
			conn, err := net.Dial("tcp", u.Host)
			if err == nil {
				_, err = io.WriteString(conn, request)
			}
			<-dialing
			if err != nil {
				fmt.Println(err)
				return
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(2 * programtest.WaitTimeout))
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				fmt.Println(err)
				return
			}
			if body, err := io.ReadAll(res.Body); err == nil && res.StatusCode == 200 && string(body) == "hello" {
				correct.Add(1)
			}
		})
	}
	all.Wait()
	fmt.Println("correct:", correct.Load())
	return 0
}

// memoryInUse returns the size of heap and stacks after a garbage collection.
func memoryInUse() int {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}

// TestWaitingMemory: a waiting request needs little memory, and all get a
// response once the function has started. It must not run in parallel to other
// tests.
//
//test:slow
func TestWaitingMemory(t *testing.T) {
	const maxMemory = 32 << 10 // for each request
	requests := programtest.Rounds(800, 4000, 8000)
	if programtest.Race {
		requests = 400
	}
	s := newServerFixture(t, nil)
	s.put("f", 0)
	s.OnWake = func(context.Context, function.Ref, int) error {
		s.put("f", 1)
		return nil
	}
	before := memoryInUse()

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	clients := exec.Command(self, asClients, "http://"+s.addr+"/function/f/echo", strconv.Itoa(requests))
	var output programtest.Log
	clients.Stdout, clients.Stderr = &output, &output
	if err := clients.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = clients.Process.Kill() }()
	s.awaitQueued("f", requests)
	if each := (memoryInUse() - before) / requests; each > maxMemory && !programtest.Race {
		t.Errorf("a waiting request needs %d bytes, want at most %d", each, maxMemory)
	}

	fn := fleettest.NewFunction("f", 1, 0)
	fn.Spec.Concurrency = 100
	fn.Pods = []function.Pod{noWatchdogPod(t, "p", functionHandler())}
	s.fleet.Put(fn)
	if err := clients.Wait(); err != nil || strings.TrimSpace(output.String()) != fmt.Sprintf("correct: %d", requests) {
		t.Fatalf("%v, output of %d clients: %.1000s", err, requests, output.String())
	}
	if n := s.WakeCount(); n != 1 {
		t.Errorf("%d wakes", n)
	}
	s.awaitIdle("f")
}
