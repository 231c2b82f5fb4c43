package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/test/support/fleettest"
)

//test:slow
func TestWhichResponsesMakeAPodEjected(t *testing.T) {
	t.Parallel()
	const requests = 40
	for _, c := range []struct {
		via, query string
		ejected    bool
	}{
		{"http", "status=500", true}, {"http", "break", true}, {"http", "status=404", false}, {"http", "status=429", false},
		{"grpc", "header=14", true}, {"grpc", "trailer=13", true}, {"grpc", "trailer=5", false},
		{"async", "status=503", true}, {"async", "status=400", false},
	} {
		t.Run(c.via+" "+c.query, func(t *testing.T) {
			s := newServerFixture(t, nil)
			var got atomic.Int32
			fn := fleettest.NewFunction("f", 2, 0)
			fn.Spec.Concurrency = 1 // so the first pod gets all requests
			fn.Pods = append(fn.Pods, noWatchdogPod(t, "first", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost {
					got.Add(1)
				}
				respondAsAsked(w, r)
			})), noWatchdogPod(t, "second", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
			s.fleet.Put(fn)
			e := s.fleet.Get(fn.Ref)
			s.awaitStarted(e)
			front := httpservertest.Start(functionRoute(s.g), func(s *httpserver.Server) { s.EnableHTTP2(s.Handler, 10, 1<<20, nil) })
			t.Cleanup(front.Close)
			grpc := &http.Client{Transport: &http.Transport{Protocols: unencryptedHTTP2()}}
			t.Cleanup(grpc.CloseIdleConnections)
			for range requests {
				switch c.via {
				case "http":
					s.mustSend(http.MethodPost, "/f/?"+c.query, strings.NewReader(""))
				case "grpc":
					postForCode(t, grpc, front.URL+"/function/f/?"+c.query)
				default:
					s.g.Deliver(e, httptest.NewRequest(http.MethodPost, "/?"+c.query, nil), 100, nil)
				}
				s.awaitIdle("f")
			}
			if ejected := got.Load() < requests/2; ejected != c.ejected {
				t.Errorf("the pod has got %d of %d requests", got.Load(), requests)
			}
		})
	}
}

func TestRejectionIsNoFailureOfThePod(t *testing.T) {
	t.Parallel()
	rejection := &proxy.AttemptError{Stage: proxy.StageRejected}
	for _, reason := range []string{contract.RejectInflight, contract.RejectQueue, contract.RejectNoCapacity, contract.RejectRestart, contract.RejectDraining} {
		inv := &invocation{rejectReason: reason}
		if got := inv.attemptOutcome(inv.resultOf(rejection), rejection); got != dispatch.OutcomeUnknown {
			t.Errorf("%s: outcome %d", reason, got)
		}
	}
}
