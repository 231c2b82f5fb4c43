package api

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/weir-run/weir/internal/scale/gateway"
)

func TestNewCallsWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := semaphore.NewWeighted(assumedBodySize * 3 / 2)
		reserve := func(behind string, wait time.Duration) *submitReservation {
			began := time.Now()
			r, err := reserveSubmit(t.Context(), memory, -1)
			if err != nil || time.Since(began) != wait {
				t.Fatalf("behind %s: got %v after %v, want a wait of %v", behind, err, time.Since(began), wait)
			}
			return r
		}
		slow := reserve("nothing", 0)
		small := reserve("a slow upload", slowUploadTime)
		small.bodyRead(10)
		slow.bodyRead(10)
		slow.release()
		large := reserve("a small call", 0)
		large.bodyRead(assumedBodySize)
		_, err := reserveSubmit(t.Context(), memory, -1)
		if e, ok := errors.AsType[*gateway.ErrorResponse](err); !ok || e.Status != 503 || e.RetryAfter == 0 {
			t.Errorf("behind a call that is not stored: got %v, want 503 with Retry-After", err)
		}
		time.AfterFunc(5*time.Second, large.release)
		reserve("a call that is stored late", 5*time.Second)
	})
}

func TestSmallCallDoesNotWaitBehindUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory, began := semaphore.NewWeighted(assumedBodySize+submitOverhead), time.Now()
		upload, _ := reserveSubmit(t.Context(), memory, -1)
		defer upload.release()
		small, err := reserveSubmit(t.Context(), memory, 1000)
		if err != nil || time.Since(began) > 0 {
			t.Fatalf("got %v after %v", err, time.Since(began))
		}
		small.bodyRead(1000)
		small.release()
		if memory.TryAcquire(1) {
			t.Error("it has released the upload's memory")
		}
	})
}
