package watchdog

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestDrainForecast(t *testing.T) {
	for _, test := range []struct {
		env, contentType, risk string
		seconds                float64
	}{
		{"", "", contract.DrainRiskNoExecTimeout, 0},
		{"exec_timeout=0", "", contract.DrainRiskNoExecTimeout, 0},
		{"write_timeout=10m", "", contract.DrainRiskNoExecTimeout, 0},
		{"exec_timeout=10m", "", "", 600.125},
		{"exec_timeout=10m shutdown_timeout=9m", "", contract.DrainRiskShortShutdownTimeout, 600.125},
		{"exec_timeout=10m", "text/event-stream", contract.DrainRiskStreams, 600.125},
	} {
		t.Run(test.env+test.contentType, func(t *testing.T) {
			i := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", test.contentType)
				w.WriteHeader(http.StatusOK)
				_ = http.NewResponseController(w).Flush()
				<-t.Context().Done()
			}, strings.Fields(test.env+" healthcheck_interval=125ms")...)
			resp, err := http.Get(i.url)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			all, err := i.Watchdog.metrics.registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			risk, seconds := "", -1.0
			for _, f := range all {
				for _, m := range f.GetMetric() {
					if value := m.GetGauge().GetValue(); f.GetName() == contract.MetricDrainSeconds {
						seconds = value
					} else if f.GetName() == contract.MetricDrainRisk && value > 0 {
						risk += m.GetLabel()[0].GetValue()
					}
				}
			}
			if risk != test.risk || seconds != test.seconds {
				t.Errorf("risk %q, %g seconds", risk, seconds)
			}
		})
	}
}
