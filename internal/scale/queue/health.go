package queue

import "github.com/prometheus/client_golang/prometheus"

// StoreHealth is the condition of a store.
type StoreHealth struct {
	// Unavailable is true if the store has not been usable for some seconds.
	Unavailable bool
	// Cause says why the store cannot be used, or is nil. It can be set before Unavailable is, and wraps ErrUnavailable.
	Cause error
	// Losses counts how often each stream has lost its data since the store was opened.
	Losses map[string]int
}

// HealthReporter is a Store that knows its condition.
type HealthReporter interface{ Health() StoreHealth }

// knownOutage returns StoreHealth.Cause, without waiting for the store.
func (q *Queue) knownOutage() error {
	if store, ok := q.cfg.Store.(HealthReporter); ok {
		return store.Health().Cause
	}
	return nil
}

var (
	storeUpDesc     = prometheus.NewDesc("weir_async_store_up", "1 if the store of asynchronous calls is open and this instance reaches it, else 0.", nil, nil)
	storeLossesDesc = prometheus.NewDesc("weir_async_store_losses_total", "Times that this instance has found the data of a stream lost.", []string{"stream"}, nil)
)

func (h StoreHealth) collect(to chan<- prometheus.Metric) {
	up := 1.0
	if h.Unavailable {
		up = 0
	}
	to <- prometheus.MustNewConstMetric(storeUpDesc, prometheus.GaugeValue, up)
	for stream, n := range h.Losses {
		to <- prometheus.MustNewConstMetric(storeLossesDesc, prometheus.CounterValue, float64(n), stream)
	}
}
