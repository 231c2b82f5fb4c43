package fwatchdog_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/weir-run/weir/test/support/programtest"
)

func startGRPC(t *testing.T, env ...string) *fwatchdog {
	t.Helper()
	return startHTTP(t, append([]string{"fprocess=" + child(t, "grpc")}, env...)...)
}

// grpcClient calls testdata/children/grpc.
type grpcClient struct {
	*grpc.ClientConn
	t      *testing.T
	ctx    context.Context
	method string
}

func dialGRPC(t *testing.T, addr string, options ...grpc.DialOption) *grpcClient {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), programtest.WaitTimeout)
	t.Cleanup(cancel)
	return &grpcClient{conn, t, ctx, "/test.Echo/Call"}
}

func (c *grpcClient) with(ctx context.Context) *grpcClient {
	return &grpcClient{c.ClientConn, c.t, ctx, c.method}
}

func (c *grpcClient) call(text string, options ...grpc.CallOption) (string, error) {
	var reply wrapperspb.StringValue
	err := c.Invoke(c.ctx, c.method, wrapperspb.String(text), &reply, options...)
	return reply.Value, err
}

type grpcStream struct {
	grpc.ClientStream
	t *testing.T
}

// open starts a streaming call and sends messages.
func (c *grpcClient) open(messages ...string) grpcStream {
	c.t.Helper()
	stream, err := c.NewStream(c.ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, c.method)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, text := range messages {
		_ = stream.SendMsg(wrapperspb.String(text)) // RecvMsg returns the error
	}
	return grpcStream{stream, c.t}
}

func (s grpcStream) echo(text string) grpcStream {
	s.t.Helper()
	_ = s.SendMsg(wrapperspb.String(text))
	var reply wrapperspb.StringValue
	if err := s.RecvMsg(&reply); err != nil || reply.Value != text {
		s.t.Fatalf("%q, %v; want %q", reply.Value, err, text)
	}
	return s
}

// rest returns the remaining messages and the status.
func (s grpcStream) rest() (messages []string, err error) {
	for {
		var reply wrapperspb.StringValue
		if err := s.RecvMsg(&reply); err == io.EOF {
			return messages, nil
		} else if err != nil {
			return messages, err
		}
		messages = append(messages, reply.Value)
	}
}

func (s grpcStream) finish(want ...string) {
	s.t.Helper()
	_ = s.CloseSend()
	if got, err := s.rest(); err != nil || !slices.Equal(got, want) {
		s.t.Errorf("%.100q, %v; want %.100q", got, err, want)
	}
}

func wantCode(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if s := status.Convert(err); s.Code() != code || !strings.Contains(s.Message(), text) {
		t.Errorf("%v, want %s with %q", err, code, text)
	}
}

// waitSeries waits until the metrics at url contain the line.
func waitSeries(t *testing.T, url, line string) {
	t.Helper()
	eventually(t, "the metrics contain "+line, func() bool {
		r, err := client.Get(url)
		return err == nil && strings.Contains(readResponse(r).body, "\n"+line+"\n")
	})
}

// checkCalls makes five calls, one of each kind and one that fails.
func checkCalls(t *testing.T, c *grpcClient) {
	t.Helper()
	const binary = "\x00\xff"
	var header, trailer metadata.MD
	long := numbered(1 << 20)
	got, err := c.with(metadata.AppendToOutgoingContext(c.ctx, "x-echo-bin", binary)).call(long, grpc.Header(&header), grpc.Trailer(&trailer))
	if err != nil || got != long || !slices.Equal(header["x-echo-bin"], []string{binary}) || !slices.Equal(trailer["x-echo-bin"], []string{binary}) {
		t.Errorf("unary: %d bytes, %v, header %q, trailer %q", len(got), err, header, trailer)
	}
	if got := trailer["x-forwarded-for"]; !slices.Equal(got, []string{"127.0.0.1"}) {
		t.Errorf("X-Forwarded-For: %q", got)
	}
	c.open("three").finish("1", "2", "3")
	c.open("add", "add").finish("2")
	c.open().echo("a").echo("b").finish()

	failed := c.open("fail") // the client has not finished sending
	_, err = failed.rest()
	wantCode(t, err, codes.NotFound, "100% missing: ä")
	if header, _ := failed.Header(); header != nil {
		t.Errorf("an error is not trailers-only: header %q", header)
	}
}

func TestGRPCCalls(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	for name, env := range map[string][]string{
		"TCP":           {"http_buffer_req_body=true"},
		"port is found": {"upstream_url="},
		"Unix":          {"LISTEN=" + socket, "upstream_url=unix://" + socket},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startGRPC(t, env...)
			checkCalls(t, dialGRPC(t, w.Addr))
			waitSeries(t, w.MetricsURL, `http_requests_total{code="200",method="post"} 5`)
			waitSeries(t, w.MetricsURL, "http_requests_in_flight 0")
		})
	}
}

func TestGRPCCancellationReachesHandler(t *testing.T) {
	t.Parallel()
	w := startGRPC(t)
	c := dialGRPC(t, w.Addr)
	ctx, cancel := context.WithCancel(c.ctx)
	c.with(ctx).open("hang")
	w.WaitLog("hanging")
	cancel()
	w.WaitLog("ended")
	waitSeries(t, w.MetricsURL, `http_requests_total{code="499",method="post"} 1`)
	waitSeries(t, w.MetricsURL, "http_requests_in_flight 0")

	ctx, cancel = context.WithTimeout(c.ctx, 50*time.Millisecond)
	defer cancel()
	_, err := c.with(ctx).call("hang")
	wantCode(t, err, codes.DeadlineExceeded, "")
}

// The deadline that the handler gets does not include the time in the queue, and the bodies of
// waiting calls do not block that of a running call on the same connection.
func TestGRPCCallsWaitInQueue(t *testing.T) {
	t.Parallel()
	const waiting = 20
	w := startGRPC(t, "max_inflight=1", "max_queue=30")
	c := dialGRPC(t, w.Addr)
	running, timeout, long := c.open().echo("a"), c.open("timeout"), numbered(200<<10)
	var calls sync.WaitGroup
	for range waiting {
		calls.Go(func() {
			if got, err := c.call(long); got != long {
				t.Errorf("%d bytes, %v", len(got), err)
			}
		})
	}
	waitSeries(t, w.MetricsURL, fmt.Sprint("watchdog_queue_depth ", waiting+1))
	queued := time.Now()
	running.echo(long)
	deadline, _ := c.ctx.Deadline()
	running.finish()
	_ = timeout.CloseSend()
	got, err := timeout.rest()
	if left, _ := time.ParseDuration(strings.Join(got, "")); left <= 0 || left > deadline.Sub(queued)+time.Second {
		t.Errorf("the handler has %q left of %s: %v", got, deadline.Sub(queued), err)
	}
	calls.Wait()
}

func TestGRPCRejectionIsRetried(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "max_inflight=1")
	c := dialGRPC(t, w.Addr)
	running := c.open().echo("a")
	var trailer metadata.MD
	_, err := c.call("b", grpc.Trailer(&trailer))
	wantCode(t, err, codes.Unavailable, "Concurrent request limit exceeded")
	if fmt.Sprint(trailer["x-watchdog-reject"], trailer["grpc-retry-pushback-ms"]) != "[inflight] [1000]" {
		t.Errorf("trailer %q", trailer)
	}

	retrying := dialGRPC(t, w.Addr, grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 5,
		"initialBackoff": "3600s", "maxBackoff": "3600s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`))
	result := make(chan error, 1)
	go func() {
		_, err := retrying.call("c")
		result <- err
	}()
	waitSeries(t, w.MetricsURL, `http_requests_total{code="429",method="post"} 2`)
	running.finish()
	if err := <-result; err != nil {
		t.Error(err)
	}
}

func TestGRPCErrorsHaveStatus(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "max_body=1000")
	c := dialGRPC(t, w.Addr)
	_, err := c.call(numbered(2000))
	wantCode(t, err, codes.ResourceExhausted, "max_body")
	_, err = c.with(metadata.AppendToOutgoingContext(c.ctx, "x-timeout", "50ms")).call("hang")
	wantCode(t, err, codes.DeadlineExceeded, "exceeded")

	begun := c.open().echo("a")
	_, err = c.call("crash")
	wantCode(t, err, codes.Unavailable, "upstream")
	_, err = begun.rest()
	wantCode(t, err, codes.Unavailable, "upstream")
}

func TestGRPCDrain(t *testing.T) {
	t.Parallel()
	w := startGRPC(t)
	c, idle := dialGRPC(t, w.Addr), dialGRPC(t, w.Addr)
	idle.open().finish()
	running := c.open().echo("a")
	w.Signal(sigterm)
	for _, c := range []*grpcClient{c, idle} {
		if !c.WaitForStateChange(c.ctx, connectivity.Ready) {
			t.Fatal("no GOAWAY")
		}
	}
	running.echo("b").finish()
	w.wantExit(0)
}

// The handler gets SIGTERM when only health watches are left, and not before.
func TestGRPCHealthWatchDoesNotHoldDrain(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "shutdown_timeout=1h")
	c := dialGRPC(t, w.Addr)
	running := c.open().echo("a")
	c.method = "/grpc.health.v1.Health/Watch"
	watch := c.open().echo("a")
	w.Signal(sigterm)
	w.WaitLog("draining: 2 requests")
	running.echo("b").finish()
	w.WaitLog("only 1 streams")
	watch.finish()
	w.wantExit(0)
}

// A client that balances its calls over two pods loses none while one of them drains.
//
//test:race
func TestGRPCDrainLosesNoCall(t *testing.T) {
	t.Parallel()
	stopping, other := startGRPC(t), startGRPC(t)
	pods := manual.NewBuilderWithScheme("passthrough")
	pods.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: stopping.Addr}, {Addr: other.Addr}}})
	c := dialGRPC(t, "pods", grpc.WithResolvers(pods))
	var calls atomic.Int64
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for !stopping.Exited() {
				if _, err := c.call("a"); err != nil {
					t.Error(err)
					return
				}
				calls.Add(1)
			}
		})
	}
	eventually(t, "calls are running", func() bool { return calls.Load() > 50 })
	stopping.Signal(sigterm)
	clients.Wait()
	stopping.wantExit(0)
}

func TestHTTP2Limits(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "max_header=4Ki", "write_timeout=100ms", "shutdown_timeout=10s")
	c := dialGRPC(t, w.Addr)
	_, err := c.with(metadata.AppendToOutgoingContext(c.ctx, "x-long", strings.Repeat("a", 8<<10))).call("a")
	wantCode(t, err, codes.Internal, "header list size")
	_, err = c.call("hang")
	wantCode(t, err, codes.DeadlineExceeded, "write_timeout of 100ms")

	w = startHTTP(t, "client_timeout=100ms")
	body, sender := io.Pipe()
	defer sender.Close()
	r, err := http2Client(t).Post(w.URL+"/echo", "text/plain", body)
	if err != nil {
		t.Fatal(err)
	}
	if got := readResponse(r); got.StatusCode != http.StatusRequestTimeout || !strings.Contains(got.body, "client_timeout") {
		t.Errorf("a client that sends nothing: %s, %q", got.Status, got.body)
	}
}

// Calls through weir start the function, and wait for its only slot.
//
//test:slow
func TestGRPCThroughWeir(t *testing.T) {
	t.Parallel()
	weir := programtest.NewLocalWeir(t, fmt.Sprintf(`functions:
  echo:
    fprocess: %s
    environment: {mode: http, max_inflight: 1, max_memory: "off", healthcheck_interval: 1ms}
    labels: {weir/min: "0", weir/max: "1"}
`, child(t, "grpc"))).Launch().Ready()
	c := dialGRPC(t, weir.Addr)
	c.method = "/function/echo" + c.method
	checkCalls(t, c)

	long := numbered(300 << 10)
	var calls sync.WaitGroup
	for range 10 {
		calls.Go(func() {
			if got, err := c.call(long); got != long {
				t.Errorf("%d bytes, %v", len(got), err)
			}
		})
	}
	calls.Wait()
}

// A gRPC server sends its settings on every connection, also on that of a readiness check.
//
//test:slow
func TestGRPCServerScalesToZeroAndWakes(t *testing.T) {
	t.Parallel()
	weir := programtest.NewLocalWeir(t, fmt.Sprintf(`functions:
  echo:
    fprocess: %s
    environment: {mode: http, max_memory: "off", healthcheck_interval: 1ms}
    labels: {weir/min: "0", weir/zero-after: 12s}
`, child(t, "grpc"))).Launch().Ready()
	c := dialGRPC(t, weir.Addr)
	c.method = "/function/echo" + c.method
	checkCalls(t, c)
	weir.Until("the server stops", func() bool { return len(weir.Processes("grpc")) == 0 })
	checkCalls(t, c)
}

func http2Client(t *testing.T) *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: programtest.WaitTimeout}
}

func TestHTTP2ClientInEveryMode(t *testing.T) {
	t.Parallel()
	for mode, w := range map[string]*fwatchdog{
		"http":        startHTTP(t),
		"streaming":   start(t, "fprocess=cat").ready(),
		"serializing": start(t, "fprocess=cat", "mode=serializing").ready(),
	} {
		long := numbered(200 << 10)
		r, err := http2Client(t).Post(w.URL+"/echo", "text/plain", strings.NewReader(long))
		if err != nil {
			t.Fatal(mode, err)
		}
		if got := readResponse(r); got.body != long || got.err != nil || r.ProtoMajor != 2 {
			t.Errorf("%s: %s, %.100q, %v", mode, r.Status, got.body, got.err)
		}
	}
}

// The handler speaks only HTTP/2, and ready_path and the client use HTTP/1.1.
//
//test:slow
func TestHandlerWithOnlyHTTP2(t *testing.T) {
	t.Parallel()
	node := interpreter(t, "node")
	w := startHTTP(t, "ready_path=/ready", "fprocess="+node+` -e '
		const [host, port] = process.env.LISTEN.split(":");
		require("http2").createServer((request, response) => {
			response.write(request.url);
			request.pipe(response);
		}).listen(port, host)'`)
	long := numbered(200 << 10)
	for _, path := range []string{"/a?b=%2F", "//a%2Fb"} {
		if got := w.do("POST", path, long); got.body != path+long || got.err != nil {
			t.Errorf("%s, %.100q, %v", got.Status, got.body, got.err)
		}
	}
}

func TestProgramWithoutHTTP2(t *testing.T) {
	t.Parallel()
	programtest.SkipUnlessSoak(t) // net/http and all its users are compiled again
	program := programtest.Build(t, ".", "-tags", programtest.FwatchdogTags)
	w := startCommand(t, exec.Command(program), "mode=http", "fprocess="+child(t, "http")).ready()
	if got := w.send("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").response(); got.StatusCode != http.StatusHTTPVersionNotSupported {
		t.Errorf("HTTP/2: %s", got.Status)
	}
	if got := w.do("POST", "/echo", "a"); got.body != "a" {
		t.Errorf("HTTP/1.1: %s, %q", got.Status, got.body)
	}
}

// The handler's body ends early when its client stalls, and this handler then responds with 200 at once.
//
//test:slow
func TestStalledClientNeverGetsTheHandlersResponse(t *testing.T) {
	t.Parallel()
	w, client := startHTTP(t, "client_timeout=20ms"), http2Client(t)
	var clients sync.WaitGroup
	for range 50 {
		clients.Go(func() {
			for range 20 {
				body, sender := io.Pipe()
				if r, err := client.Post(w.URL+"/echo", "text/plain", body); err == nil { // the connection may time out too
					if got := readResponse(r); got.StatusCode == http.StatusOK {
						t.Errorf("got %s, %q; want 408", got.Status, got.body)
					}
				}
				sender.Close()
			}
		})
	}
	clients.Wait()
	w.waitMetric("http_requests_in_flight", 0)
}

//test:slow
func TestGRPCPushbackEndsBeforeDeadline(t *testing.T) {
	t.Parallel()
	w := startGRPC(t, "max_inflight=1")
	c := dialGRPC(t, w.Addr)
	defer c.open().echo("a").finish()
	var trailer metadata.MD
	programtest.Eventually(t, "a call is rejected within its deadline", func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		_, _ = c.with(ctx).call("b", grpc.Trailer(&trailer))
		return trailer["x-watchdog-reject"] != nil
	})
	if pushback := trailer["grpc-retry-pushback-ms"]; pushback != nil {
		t.Errorf("pushback %s", pushback)
	}
}
