package client

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/contract"
)

// functionAt returns a function of a weir of another version, which always gives one response.
func functionAt(t *testing.T, status int, code, text string) Function {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if code != "" {
			w.Header().Set(contract.HeaderError, code)
		}
		http.Error(w, text, status)
	}))
	t.Cleanup(server.Close)
	return Function{Client: newClient(server.URL), Name: "f"}
}

func TestErrorCodeDoesNotDependOnText(t *testing.T) {
	for _, c := range []struct {
		status           int
		code, text, want string
	}{
		{503, "stopped", "other words", contract.ErrorFunctionStopped},
		{503, "queue_away", "weir has no queue at the moment", "queue_away"},
	} {
		if err := functionAt(t, c.status, c.code, c.text).Wake(t.Context()); !HasCode(err, c.want) || err.Error() != c.text {
			t.Errorf("a response with code %q and text %q gives %#v, want the code %q", c.code, c.text, err, c.want)
		}
	}
}

func TestLogEndsWithItsError(t *testing.T) {
	for line, want := range map[string]string{
		`{"error":"disk failure","text":"other words"}`:                     "the log of f ends here: disk failure",
		`{"instance":"f-1","text":"weir: the log ends here: disk failure"}`: "<nil>",
	} {
		err := functionAt(t, http.StatusOK, "", line).Logs(t.Context(), logs.Request{}, func(logs.Message) error { return nil })
		if fmt.Sprint(err) != want {
			t.Errorf("the log %s ends with %v, want %s", line, err, want)
		}
	}
}

func TestSilentPortIsNotTLS(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	c := newClient("https://" + silent.Addr().String())
	c.transport.TLSHandshakeTimeout = time.Millisecond
	if err := c.VerifyServer(t.Context()); err == nil || !strings.Contains(err.Error(), "does not respond with TLS") {
		t.Errorf("a port that does not answer the handshake gives %v, want the advice to use http://", err)
	}
}
