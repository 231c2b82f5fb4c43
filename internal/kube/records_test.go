package kube

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// With a slow API server, reductions expire while their records are written. The next attempts must be faster.
//
//test:slow
func TestExpiredScaleToZeroDoesNotWaitForItsRecordAgain(t *testing.T) {
	t.Parallel()
	const functions = 3
	p := newTestNamespace(t, kindDeployments)
	for i := range functions {
		p.make(t, providertest.Function{Name: fmt.Sprint("f", i), Replicas: 1, Settings: settings()})
	}
	l := p.start(t).waitSynced(t)
	eventually(t, "the claim", func() bool { return l.namespaceLeases.RenewedOwnLease(p.namespace) != nil })
	expired := function.WithExpiry(t.Context(), func() bool { return true })
	var all sync.WaitGroup
	for i := range functions {
		all.Go(func() {
			if err := l.Scale(expired, p.ref(fmt.Sprint("f", i)), 0, ""); !errors.Is(err, function.ErrExpired) {
				t.Errorf("an expired reduction: %v", err)
			}
		})
	}
	all.Wait()
	l.records[p.namespace].mu.Lock() // as during the write of other records
	defer l.records[p.namespace].mu.Unlock()
	for i := range functions {
		ref, done := p.ref(fmt.Sprint("f", i)), make(chan error, 1)
		go func() { done <- l.Scale(t.Context(), ref, 0, "") }()
		eventually(t, "the second attempt", func() bool { return len(done) > 0 })
		must(t, <-done)
	}
}
