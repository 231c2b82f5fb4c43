package services

import (
	"cmp"
	"maps"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/weir-run/weir/internal/kube/client"
)

// sliceRetries delays the writes of EndpointSlices in each namespace where one has failed.
type sliceRetries map[string]*sliceRetry

type sliceRetry struct {
	pause client.Backoff
	at    time.Time
	// refused are the slices that have failed in this pause, other than by a conflict.
	refused map[string]bool
}

// shouldDelay reports whether a write has to wait. A switch of weir/ready-at-zero does not wait for other slices.
func (all sliceRetries) shouldDelay(w sliceWrite) bool {
	r := all[w.slice.name.Namespace]
	return r != nil && time.Now().Before(r.at) && (!w.switchesCondition || r.refused[w.slice.name.Name])
}

// recordErrors stores the errors of writes, and has retry called at the end of each new pause.
func (all sliceRetries) recordErrors(writes []sliceWrite, errs []error, retry func()) {
	now := time.Now()
	for i, w := range writes {
		if errs[i] == nil {
			continue
		}
		r := cmp.Or(all[w.slice.name.Namespace], &sliceRetry{})
		all[w.slice.name.Namespace] = r
		if !now.Before(r.at) {
			d := r.pause.Next()
			r.at, r.refused = now.Add(d), map[string]bool{}
			time.AfterFunc(d, retry)
		}
		r.refused[w.slice.name.Name] = !apierrors.IsConflict(errs[i])
	}
	maps.DeleteFunc(all, func(_ string, r *sliceRetry) bool { return !now.Before(r.at) })
}
