package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop/grpc_testing"
)

// A programClient makes one call on a new connection, checks the response, and never repeats the call. The
// server sends nothing for the time silence.
type programClient func(ctx context.Context, address string, silence time.Duration) error

var oneRequestClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func expectBody(ctx context.Context, url, want string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := oneRequestClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || !strings.HasPrefix(string(body), want)) {
		err = fmt.Errorf("GET %s: %s %.300q, want %q", url, resp.Status, body, want)
	}
	return err
}

func callEcho(ctx context.Context, address string, silence time.Duration) error {
	return expectBody(ctx, fmt.Sprintf("http://%s/?ms=%d", address, silence.Milliseconds()), "hello")
}

func callNginx(ctx context.Context, address string, silence time.Duration) error {
	if silence == 0 {
		return expectBody(ctx, "http://"+address+"/", "nginx")
	}
	return expectBody(ctx, fmt.Sprintf("http://%s/slow?for=%v", address, silence), "upstream")
}

// startSlowUpstream returns the URL of the server behind nginx's /slow.
func startSlowUpstream(t *testing.T, c *cluster) string {
	t.Helper()
	node := c.k(t, "get", "nodes", "-o", `jsonpath={.items[0].status.addresses[?(@.type=="InternalIP")].address}`)
	listener, err := net.Listen("tcp", net.JoinHostPort(node, "0"))
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pause, _ := time.ParseDuration(r.FormValue("for"))
		select {
		case <-time.After(pause):
			fmt.Fprint(w, "upstream")
		case <-r.Context().Done():
		}
	})}}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

func expectOutput(ctx context.Context, want, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil || strings.TrimSpace(string(out)) != want {
		return fmt.Errorf("%s %s: %q (%v), want %q", name, strings.Join(args, " "), out, err, want)
	}
	return nil
}

func callRedis(ctx context.Context, address string, silence time.Duration) error {
	if silence == 0 { // the same bytes as the probe
		return expectOutput(ctx, "PONG", "redis-cli", "-u", "redis://"+address, "ping")
	}
	return expectOutput(ctx, "(nil)", "redis-cli", "-u", "redis://"+address, "--no-raw", "blpop", "empty", fmt.Sprint(silence.Seconds()))
}

func postgresClient(t *testing.T) programClient {
	psql := postgresDir(t) + "/bin/psql"
	return func(ctx context.Context, address string, silence time.Duration) error {
		return expectOutput(ctx, "42", psql, "-XAtc", fmt.Sprintf("select 42 from pg_sleep(%v)", silence.Seconds()), "postgres://postgres@"+address)
	}
}

func dialGRPC(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address,
		append(options, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(), grpc.WithDisableRetry())...)
}

func callGRPC(ctx context.Context, address string, silence time.Duration) error {
	conn, err := dialGRPC(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	return sleepingRPC(ctx, conn, silence)
}

func sleepingRPC(ctx context.Context, conn *grpc.ClientConn, silence time.Duration) error {
	payload := &grpc_testing.Payload{Body: []byte(silence.String())}
	resp, err := grpc_testing.NewTestServiceClient(conn).UnaryCall(ctx, &grpc_testing.SimpleRequest{Payload: payload})
	if err == nil && string(resp.GetPayload().GetBody()) != silence.String() {
		err = fmt.Errorf("response %v, want %v", resp, payload)
	}
	return err
}

// callGreeter sends nothing until it has read the greeting.
func callGreeter(ctx context.Context, address string, _ time.Duration) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	in := bufio.NewReader(conn)
	if line, err := in.ReadString('\n'); line != "220 ready\r\n" {
		return fmt.Errorf("greeting %q: %v", line, err)
	}
	if _, err := io.WriteString(conn, "QUIT\r\n"); err != nil {
		return err
	}
	if line, err := in.ReadString('\n'); line != "221 bye\r\n" {
		return fmt.Errorf("response %q: %v", line, err)
	}
	return nil
}
