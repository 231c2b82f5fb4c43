package programs_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/weir-run/weir/test/support/programtest"
)

// A keyClient calls the function at a URL, and returns its answer or the client's word for a refusal.
type keyClient func(t *testing.T, target, key string) string

func TestRealClientsNeedTheKey(t *testing.T) {
	t.Parallel()
	const key = "weir_right"
	for name, c := range map[string]struct {
		server          []string
		call            keyClient
		refusal, answer string
	}{
		"OpenAI":    {[]string{"node", testdata("openai-server.mjs"), "chat"}, callWithSDK("openai"), "401", "chat 5 /v1/chat/completions"},
		"MCP":       {[]string{"node", testdata("mcp-server.mjs")}, callWithSDK("mcp"), "401", "1"},
		"gRPC":      {[]string{programtest.Build(t, "testdata/children/grpc")}, callWithGRPC, "Unauthenticated", "hello"},
		"WebSocket": {[]string{"node", testdata("websocket-server.mjs")}, callWithWebSocket, "bad status", "Bearer " + key},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags := []string{"--keys", fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(key))), "--mode", "http", "--idle", "1h", "--start-timeout", "2m", "--"}
			w := launchWeirRun(t, append(flags, c.server...)...)
			expect := func(sent, want string, replicas int) {
				t.Helper()
				if got := c.call(t, w.URL, sent); got != want {
					t.Fatalf("with %s: got %q, want %q", sent, got, want)
				}
				state := shell(t, "curl -fsS -H X-Api-Key:"+key+" "+strings.Replace(w.URL, "/function/", "/status-function/", 1))
				if !strings.Contains(state, fmt.Sprint(`"NumberRequested":`, replicas)) {
					t.Fatalf("with %s: got %s, want %d replicas", sent, state, replicas)
				}
			}
			expect("weir_wrong", c.refusal, 0)
			expect(key, c.answer, 1)
		})
	}
}

func callWithSDK(sdk string) keyClient {
	return func(t *testing.T, target, key string) string {
		return shell(t, fmt.Sprintln("node", testdata("keys-client.mjs"), sdk, target, key))
	}
}

func callWithGRPC(t *testing.T, target, key string) string {
	u, err := url.Parse(target)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(u.Host, grpc.WithAuthority("app.default"), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+key), programtest.WaitTimeout)
	defer cancel()
	var reply wrapperspb.StringValue
	if err := conn.Invoke(ctx, "/test.Echo/Call", wrapperspb.String("hello"), &reply); err != nil {
		return status.Code(err).String()
	}
	return reply.Value
}

func callWithWebSocket(t *testing.T, target, key string) (message string) {
	config, err := websocket.NewConfig(strings.Replace(target, "http", "ws", 1), target)
	if err != nil {
		t.Fatal(err)
	}
	config.Header.Set("Authorization", "Bearer "+key)
	conn, err := config.DialContext(t.Context())
	if refused, ok := errors.AsType[*websocket.DialError](err); ok {
		return refused.Err.Error()
	} else if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := errors.Join(conn.SetDeadline(time.Now().Add(programtest.WaitTimeout)), websocket.Message.Receive(conn, &message)); err != nil {
		t.Fatal(err)
	}
	return message
}
