package gateway

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/memory"
)

func TestNewCallsWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large = 100 << 20
		b := memory.New(memory.Config{})
		accounts := &dispatch.MemoryAccounts{Submissions: b.NewAccount(memory.Request), NewCalls: b.NewAccount(memory.NewCall), NewCallCopies: b.NewAccount(memory.Write)}
		reserve := func(behind string, size int64, wait time.Duration) (*SubmitMemory, error) {
			m, began := new(SubmitMemory), time.Now()
			t.Cleanup(m.Release)
			err := m.Reserve(httptest.NewRecorder(), &http.Request{ContentLength: size}, accounts)
			if took := time.Since(began).Round(time.Second); took != wait {
				t.Fatalf("behind %s: got %v after %v, want a wait of %v", behind, err, took, wait)
			}
			return m, err
		}
		reserve("nothing", large, 0)
		read, _ := reserve("a slow upload", large, slowUploadTime)
		read.ReserveCopies(t.Context(), large)
		reserve("a large call", 1000, 0)
		_, err := reserve("a call that is not stored", large, maxSubmitWait)
		if e, ok := errors.AsType[*ErrorResponse](err); !ok || e.Status != 503 || e.RetryAfter == 0 {
			t.Errorf("got %v, want 503 with Retry-After", err)
		}
		time.AfterFunc(5*time.Second, read.Release)
		reserve("a call that is stored late", large, 5*time.Second)
	})
}
