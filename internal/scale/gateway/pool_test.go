package gateway

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

// TestRequestsShareNothing: requests reuse the memory of earlier ones, also of other clients and functions.
func TestRequestsShareNothing(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	for _, name := range []string{"f0", "f1"} {
		s.start(name, noWatchdogPod(t, name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			w.Header()["X-Echo"], w.Header()[contract.HeaderCallID] = r.Header["Cookie"], []string{"replaced"}
			fmt.Fprintln(w, name, r.RequestURI, r.Header[contract.HeaderCallID], r.Header[headerForwardedHost], r.Header["Cookie"], string(body))
		})))
	}
	var clients sync.WaitGroup
	for client := range 8 {
		clients.Go(func() {
			for i := range 100 {
				id, name := fmt.Sprint("id-", client, "-", i), fmt.Sprint("f", i%2)
				header, cookie, host, body := []string{contract.HeaderCallID, id}, "", s.addr, ""
				if i%3 == 0 {
					cookie, host, body = id, id, id
					header = append(header, "Cookie", cookie, headerForwardedHost, host)
				}
				got, err := s.send(http.MethodPut, "/"+name+"/"+id, strings.NewReader(body), header...)
				want := fmt.Sprintf("%s /%s [%[2]s] [%s] [%s] %s\n", name, id, host, cookie, body)
				if err != nil || got.body != want || fmt.Sprint(got.header["X-Echo"], got.header[contract.HeaderCallID]) != "["+cookie+"] ["+id+"]" {
					t.Errorf("got %v, %v; want %s", got, err, want)
					return
				}
			}
		})
	}
	clients.Wait()
}
