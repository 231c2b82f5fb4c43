package queue

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// knownOutage returns storage.Health.Cause, without waiting for the store.
func (q *Queue) knownOutage() error {
	if store, ok := q.cfg.Store.(storage.HealthReporter); ok {
		return store.Health().Cause
	}
	return nil
}

var (
	storeUpDesc     = prometheus.NewDesc("weir_async_store_up", "1 if the store of asynchronous calls is open and this instance reaches it, else 0.", nil, nil)
	storeLossesDesc = prometheus.NewDesc("weir_async_store_losses_total", "Times that this instance has found the data of a stream lost.", []string{"stream"}, nil)
)

func collectStoreHealth(h storage.Health, to chan<- prometheus.Metric) {
	up := 1.0
	if h.Unavailable {
		up = 0
	}
	to <- prometheus.MustNewConstMetric(storeUpDesc, prometheus.GaugeValue, up)
	for stream, n := range h.Losses {
		to <- prometheus.MustNewConstMetric(storeLossesDesc, prometheus.CounterValue, float64(n), stream)
	}
}
